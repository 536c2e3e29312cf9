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
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

const magic = "ARROW1"

// Streams consist of messages, which begin with a marker and the length of their
// metadata. The last one has no metadata.
const (
	marker      = "\xff\xff\xff\xff"
	endOfStream = marker + "\x00\x00\x00\x00"
)

// ErrUnsupported is the error for valid files that this package can't read:
// columns of other types, nulls, compression.
var ErrUnsupported = errors.New("unsupported")

// ErrEncoding is an ErrUnsupported about data that can be decoded, but not read in place.
var ErrEncoding = fmt.Errorf("%w", ErrUnsupported)

var errShrunk = fault.MarkPassing(errors.New("the file was truncated while it was being read, or the storage failed"))

// File is a memory-mapped file. If the file is truncated, reading Data faults:
// see Guard.
type File struct {
	Name string
	Data []byte // valid until Close
	// Referred is the size of the files of SetOriginal or SetFolder.
	Referred int64
	// AllNames returns the columns of the data that the file has some of, for errors. It may be nil.
	AllNames func() []string

	file       mapping
	original   mapping               // zero if there is none
	from       *source.File          // that original maps
	folder     *source.Folder        // see SetFolder
	end        string                // the last bytes of the file
	raw        *Raw                  // nil for Arrow files
	stale      atomic.Pointer[error] // see Recheck
	rawSchema  []byte                // the footer or the message that has the schema
	features   features
	fields     []field
	index      []string // see Index
	paths      Paths
	meanings   map[string]value.Meaning
	forBatches map[string]value.Meaning // those with a unit or encodings
	oneLength  []string                 // see OneLength
	tops       []topField
	total      counts // of all columns, if unknown is nil
	batches    []batchLocation
	// unknown says why the columns after a column of an unknown type can't be found.
	unknown error

	flatTensors []flatTensor // see ShapeWarning
}

// batchLocation locates a record batch in the file. Arrow's footer calls this a Block.
type batchLocation struct {
	Offset int
	Header []byte // the metadata at that offset
	Body   int    // the size of the data that follows
}

// Open maps a file and reads its footer and schema. If space isn't nil, the file
// is mapped there. The caller closes the File.
//
// Open turns read-ahead off. The caller turns it on with ReadAhead.
func Open(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s, err := mapNamed(ctx, name, space)
	if err != nil {
		return nil, err
	}
	return s.opened(func() error { return s.parseOrRecall(ctx) })
}

// mapNamed returns a File that isn't parsed yet.
func mapNamed(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s := &File{Name: name}
	requests := inflight.Of(ctx)
	err := requests.Do(ctx, name, 0, func() error { return s.file.open(requests, name, space) })
	s.Data = s.file.Data
	return s, err
}

// OpenInMemory is Open for the file that Encode writes for some records. name is for errors.
func OpenInMemory(name string, fields []batch.Field, opts Options, records []Record) (*File, error) {
	m, err := mmap.Fill(encodedSize(fields, records), func(to io.Writer) error { return Encode(to, name, fields, opts, records) })
	if err != nil {
		return nil, err
	}
	s := &File{Name: name, Data: m.Bytes(), file: mapping{File: m}}
	return s.opened(func() error { return s.parse(func(...[]byte) error { return nil }, func(int) {}) })
}

// opened calls parse, and returns the file. It closes the file if that fails.
func (s *File) opened(parse func() error) (*File, error) {
	mmap.ReadAhead(s.Data, false)
	if err := Guard(parse); err != nil {
		if !errors.Is(err, ErrUnsupported) {
			err = fault.MarkUnreadable(err)
		}
		return nil, errors.Join(s.Err(err), s.Close())
	}
	return s, nil
}

// Close unmaps the file. It may be called twice.
func (s *File) Close() error { return errors.Join(s.file.Close(), s.original.Close()) }

// Contains reports whether addr is the address of a byte of the file or its original.
func (s *File) Contains(addr uintptr) bool {
	return mmap.Contains(s.Data, addr) || mmap.Contains(s.original.Bytes(), addr)
}

// Load maps the file again if its Space has unmapped it: see mmap.File.Load.
func (s *File) Load() error { return s.file.Load() }

// Version describes the file at the time when it was opened.
func (s *File) Version() disk.Version { return s.file.Version() }

// Batches returns the number of record batches.
func (s *File) Batches() int { return len(s.batches) }

// Err adds the file's name to err.
func (s *File) Err(err error) error { return s.BatchErr(-1, err) }

// BatchErr adds the file's name and the number of a record batch to err.
func (s *File) BatchErr(batch int, err error) error { return &Error{s.Name, batch, err, s} }

// Error is an error in a file.
type Error struct {
	File  string
	Batch int // the record batch, or -1
	Err   error

	from *File // for Retry; may be nil
}

// Error returns the file, the record batch and the cause.
func (e *Error) Error() string {
	if e.Batch < 0 {
		return fmt.Sprintf("shards: %s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("shards: %s: record batch %d: %v", e.File, e.Batch, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Intact reports whether the file still ends as it did when it was opened. If a
// file is truncated, the rest of its last page reads as zeros, without a fault.
// It also reports what Recheck has found.
func (s *File) Intact() bool {
	if remembered, mapped := s.lastHeader(); string(remembered) != string(mapped) {
		return false
	}
	return s.stale.Load() == nil && string(s.Data[len(s.Data)-len(s.end):]) == s.end
}

// Guard calls f, which reads a mapped file. If f panics, because the file is
// malformed or was truncated, Guard returns an error.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("malformed Arrow data: %v", p)
			if _, ok := p.(interface{ Addr() uintptr }); ok {
				err = errShrunk
			}
		}
	}()
	return f()
}

// touched keeps the compiler from removing the reads in Touch.
var touched atomic.Uint32

// Touch reads a byte of every page. It fails if the disk fails or if the file
// was truncated.
func (s *File) Touch() error {
	mmap.ReadAhead(s.Data, true)
	err := Guard(func() error {
		var sum byte
		for i := 0; i < len(s.Data); i += 4096 {
			sum += s.Data[i]
		}
		touched.Store(uint32(sum))
		if !s.Intact() {
			return errShrunk
		}
		return nil
	})
	if err != nil {
		return s.Err(err)
	}
	return nil
}
