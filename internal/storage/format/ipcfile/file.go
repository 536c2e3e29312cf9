package ipcfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value"
)

const magic = "ARROW1"

// An Arrow stream is a sequence of messages, each of which starts with a marker and the length of its metadata. A
// length of 0 ends the stream.
const (
	marker      = "\xff\xff\xff\xff"
	endOfStream = marker + "\x00\x00\x00\x00"
)

// ErrUnsupported indicates a valid file that this package cannot read, for example because of a column type, nulls or
// compression.
var ErrUnsupported = errors.New("unsupported")

// ErrEncoding indicates data that cannot be read in place, but can be decoded. It wraps ErrUnsupported.
var ErrEncoding = fmt.Errorf("%w", ErrUnsupported)

var errTruncated = fault.MarkTransient(errors.New("the file was truncated while it was being read, or the storage failed"))

// File is a memory-mapped Arrow file. Reading Data causes a memory fault if the file has been truncated; see Guard.
type File struct {
	Name string
	Data []byte // valid until Close
	// ReferencedBytes is the total size of the files passed to SetOriginal or SetFolder.
	ReferencedBytes int64
	// AllNames, if not nil, returns all column names of the dataset, when this file stores only a subset. It is used
	// in error messages.
	AllNames func() []string

	file          mapping
	original      mapping               // the file that reference columns point into, if any
	originalInfo  *source.File          // name and version of the original file, or nil
	folder        *source.Folder        // see SetFolder
	trailer       string                // the expected last bytes of the file; see Intact
	raw           *Raw                  // nil for Arrow files
	staleErr      atomic.Pointer[error] // the error that Recheck found, if any
	rawSchema     []byte                // the footer or message that contains the schema
	features      features
	fields        []field
	indexColumns  []string // names of the pandas index columns
	paths         Paths
	meanings      map[string]value.Meaning
	batchMeanings map[string]value.Meaning // the annotations that specify a time unit or encodings
	oneLength     []string                 // see OneLength
	topFields     []topField
	total         layoutCounts // totals for all columns; valid if unknownTypeErr is nil
	batches       []batchLocation
	// unknownTypeErr is set if a column has an unknown Arrow type, which makes it impossible to locate later columns.
	unknownTypeErr error

	tensors []tensorColumn // see HasTensors
}

// batchLocation locates a record batch in the file. Arrow's footer calls this a Block.
type batchLocation struct {
	Offset int
	Header []byte // the message metadata, which starts at Offset
	Body   int    // size in bytes of the body, which follows Header
}

// Open memory-maps the named file and reads its footer and schema. If space is not nil, the file is mapped into it.
// The caller must close the File.
//
// Open disables kernel read-ahead. Call ReadAhead to enable it.
func Open(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s, err := mapByName(ctx, name, space)
	if err != nil {
		return nil, err
	}
	return s.finishOpen(func() error { return s.loadMetadata(ctx) })
}

// mapByName memory-maps the named file without parsing it.
func mapByName(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s := &File{Name: name}
	requests := inflight.FromContext(ctx)
	err := requests.Do(ctx, name, 0, func() error { return s.file.open(requests, name, space) })
	s.Data = s.file.Data
	return s, err
}

// OpenInMemory encodes records as an in-memory Arrow file, and opens that file. name is only used in error messages.
func OpenInMemory(name string, fields []batch.Field, opts Options, records []Record) (*File, error) {
	m, err := mmap.Fill(estimateEncodedSize(fields, records), func(to io.Writer) error { return Encode(to, name, fields, opts, records) })
	if err != nil {
		return nil, err
	}
	s := &File{Name: name, Data: m.Bytes(), file: mapping{File: m}}
	return s.finishOpen(func() error { return s.parse(func(...[]byte) error { return nil }, func(int) {}) })
}

// finishOpen disables read-ahead, runs parse and returns s. If parse fails or panics, it closes the file and returns
// an error.
func (s *File) finishOpen(parse func() error) (*File, error) {
	mmap.ReadAhead(s.Data, false)
	if err := Guard(parse); err != nil {
		if !errors.Is(err, ErrUnsupported) {
			err = fault.MarkUnreadable(err)
		}
		return nil, errors.Join(s.WrapError(err), s.Close())
	}
	return s, nil
}

// Close unmaps the file. It may be called twice.
func (s *File) Close() error { return errors.Join(s.file.Close(), s.original.Close()) }

// Contains reports whether addr points into the mapping of this file, or of the original file that it references.
func (s *File) Contains(addr uintptr) bool {
	return mmap.Contains(s.Data, addr) || mmap.Contains(s.original.Bytes(), addr)
}

// Load remaps the file if its mmap.Space has unmapped it. See mmap.File.Load.
func (s *File) Load() error { return s.file.Load() }

// Version returns the version of the file at the time it was opened.
func (s *File) Version() disk.Version { return s.file.Version() }

// Batches returns the number of record batches.
func (s *File) Batches() int { return len(s.batches) }

// WrapError annotates err with the file name.
func (s *File) WrapError(err error) error { return s.WrapBatchError(-1, err) }

// WrapBatchError annotates err with the file name and a record batch index.
func (s *File) WrapBatchError(batch int, err error) error { return &Error{s.Name, batch, err, s} }

// Error records an error and the file in which it occurred.
type Error struct {
	File  string
	Batch int // index of the record batch, or -1
	Err   error

	openFile *File // the file that Retry should remap; may be nil
}

// Error returns a message with the file name, the record batch index and the cause.
func (e *Error) Error() string {
	if e.Batch < 0 {
		return fmt.Sprintf("shards: %s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("shards: %s: record batch %d: %v", e.File, e.Batch, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Intact reports whether the file still ends with the same bytes as when it was opened, and Recheck has found no
// problem. The check is needed because the remainder of a truncated file's last page reads as zeros instead of
// causing a fault.
func (s *File) Intact() bool {
	if cached, mapped := s.lastHeader(); string(cached) != string(mapped) {
		return false
	}
	return s.staleErr.Load() == nil && string(s.Data[len(s.Data)-len(s.trailer):]) == s.trailer
}

// Guard calls f, which reads a mapped file. If f panics, because the file is
// malformed, was truncated, or doesn't fit in memory, Guard returns an error.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("malformed Arrow data: %v", p)
			if _, ok := p.(interface{ Addr() uintptr }); ok {
				err = errTruncated
			} else if cause, ok := p.(error); ok && errors.Is(cause, memory.ErrInsufficient) {
				err = cause
			}
		}
	}()
	return f()
}

// touchSink prevents the compiler from optimizing away the reads in Touch.
var touchSink atomic.Uint32

// Touch reads a byte of every page. It fails if the disk fails or if the file
// was truncated.
func (s *File) Touch() error {
	mmap.ReadAhead(s.Data, true)
	err := Guard(func() error {
		var sum byte
		for i := 0; i < len(s.Data); i += 4096 {
			sum += s.Data[i]
		}
		touchSink.Store(uint32(sum))
		if !s.Intact() {
			return errTruncated
		}
		return nil
	})
	if err != nil {
		return s.WrapError(err)
	}
	return nil
}
