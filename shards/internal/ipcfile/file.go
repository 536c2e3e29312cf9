package ipcfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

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

var errShrunk = fault.MarkPassing(errors.New("truncated while it was read, or its storage has failed"))

// File is a memory-mapped file. If the file is truncated, reading Data faults:
// see Guard.
type File struct {
	Name string
	Data []byte // valid until Close
	// Referred is the size of the files of SetOriginal or SetFolder.
	Referred int64
	// AllNames returns the columns of the data that the file has some of, for errors. It may be nil.
	AllNames func() []string

	file      *mmap.File
	original  *mmap.File            // nil if there is none
	from      *source.File          // that original maps
	folder    *source.Folder        // see SetFolder
	end       string                // the last bytes of the file
	raw       *Raw                  // nil for Arrow files
	stale     atomic.Pointer[error] // see Recheck
	features  features
	fields    []field
	index     []string // see Index
	paths     Paths
	meanings  map[string]value.Meaning
	units     map[string]time.Duration
	oneLength []string // see OneLength
	tops      []topField
	total     counts // of all columns, if unknown is nil
	batches   []batchLocation
	// unknown says why the columns after a column of an unknown type can't be found.
	unknown error
}

// batchLocation locates a record batch in the file: its offset, and the sizes of its metadata and
// of the body that follows. Arrow's footer calls this a Block.
type batchLocation struct{ offset, meta, body int }

// Open maps a file and reads its footer and schema. If space isn't nil, the file
// is mapped there. The caller closes the File.
//
// Open turns read-ahead off. The caller turns it on with mmap.ReadAhead.
func Open(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s, err := mapNamed(ctx, name, space)
	if err != nil {
		return nil, err
	}
	return s.opened(func() error { return s.parse(s.loader(ctx)) })
}

// mapNamed returns a File that isn't parsed yet.
func mapNamed(ctx context.Context, name string, space *mmap.Space) (*File, error) {
	s := &File{Name: name}
	err := inflight.Of(ctx).Do(ctx, name, 0, func() (err error) {
		s.file, err = mapRegular(name, space)
		return err
	})
	s.Data = s.file.Bytes()
	return s, err
}

func mapRegular(name string, space *mmap.Space) (*mmap.File, error) {
	// Opening a pipe could block forever.
	if info, err := os.Stat(name); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("shards: %s is not a file", name)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	defer f.Close() // the mapping stays
	mapFile := mmap.Map
	if space != nil {
		mapFile = space.Map
	}
	m, err := mapFile(f)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	return m, nil
}

// OpenCopy is Open for a copy of the content of a file. name is for errors.
func OpenCopy(name string, content []byte) (*File, error) {
	m, err := mmap.Copy(content)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	s := &File{Name: name, Data: m.Bytes(), file: m}
	return s.opened(func() error { return s.parse(func(...[]byte) error { return nil }) })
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

// ReadAhead turns the system's read-ahead on or off.
func (s *File) ReadAhead(on bool) {
	mmap.ReadAhead(s.Data, on)
	mmap.ReadAhead(s.original.Bytes(), on)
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
func (s *File) BatchErr(batch int, err error) error { return &Error{s.Name, batch, err} }

// Error is an error in a file.
type Error struct {
	File  string
	Batch int // the record batch, or -1
	Err   error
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
	return s.stale.Load() == nil && string(s.Data[len(s.Data)-len(s.end):]) == s.end
}

// Guard calls f, which reads a mapped file. If f panics, because the file is
// malformed or was truncated, Guard returns an error.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("malformed: %v", p)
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

// Is reports whether a file or stream begins with head.
func Is(head []byte) bool {
	return bytes.HasPrefix(head, []byte(magic)) || bytes.HasPrefix(head, []byte(marker))
}

// parse finds the columns and record batches of a file or stream.
func (s *File) parse(load loader) error {
	if err := load(s.Data[:min(1, len(s.Data))], s.Data[max(0, len(s.Data)-usualFooter):]); err != nil {
		return err
	}
	if bytes.HasPrefix(s.Data, []byte(marker)) {
		s.end = endOfStream
		return s.parseStream(load)
	}
	s.end = magic
	if err := s.parseFile(); err != nil {
		return err
	}
	headers := make([][]byte, len(s.batches))
	for i, b := range s.batches {
		headers[i] = s.Data[b.offset:][:b.meta]
	}
	return load(headers...)
}

// These sizes say how much is loaded before the true size is known.
const (
	usualFooter = 16 << 10
	usualHeader = 512
)

// parseStream reads the metadata of all messages. Each gives the offset of the next, so they must be read in order.
func (s *File) parseStream(load loader) error {
	for at := 0; ; {
		rest := s.Data[at:]
		if err := load(rest[:min(len(rest), usualHeader)]); err != nil {
			return err
		}
		switch {
		case string(rest) == endOfStream && at > 0:
			return nil
		case len(rest) < len(endOfStream):
			return fmt.Errorf("truncated: the stream has %d bytes and does not end with its end marker: copy or write it again", len(s.Data))
		case string(rest[:len(endOfStream)]) == endOfStream:
			return fmt.Errorf("malformed: %d bytes follow the end of the stream", len(rest)-len(endOfStream))
		case string(rest[:len(marker)]) != marker:
			return fmt.Errorf("malformed: no message at byte %d: copy or write it again", at)
		}
		meta, err := metadata(rest)
		if err != nil {
			return fmt.Errorf("at byte %d: %w", at, err)
		}
		m := rootOf(meta)
		kind, length, body := m.byte(6), len(endOfStream)+len(meta), m.int64(10)
		if body < 0 || body > int64(len(rest)-length) {
			return fmt.Errorf("truncated: a message at byte %d has %d bytes of data, and the stream %d: copy or write it again", at, body, len(s.Data))
		}
		switch {
		case at == 0 && kind != headerSchema:
			return fmt.Errorf("malformed: the stream begins with a message of kind %d, expected a schema", kind)
		case at == 0:
			schema := m.table(8)
			if err := checkOrder(schema); err != nil {
				return err
			}
			if err := s.readSchema(schema); err != nil {
				return err
			}
		case kind == headerRecordBatch:
			s.batches = append(s.batches, batchLocation{at, length, int(body)})
		case kind != headerDictionary:
			return fmt.Errorf("malformed: a message of kind %d at byte %d: copy or write it again", kind, at)
		}
		at += length + int(body)
	}
}

// parseFile reads the footer. A file ends with the footer, its length and the magic.
func (s *File) parseFile() error {
	const tail = 4 + len(magic)
	n := len(s.Data)
	switch begin := min(n, len(magic)); {
	case n == 0:
		return errors.New("the file is empty: copy or write it again")
	case string(s.Data[:begin]) != magic[:begin]:
		return errors.New("not an Arrow IPC file: it begins neither with ARROW1 nor as a stream does")
	case n < len(magic)+2+tail || string(s.Data[n-len(magic):]) != magic:
		return fmt.Errorf("truncated: it has %d bytes and does not end with a footer and ARROW1: copy or write it again", n)
	}
	length := int(int32(binary.LittleEndian.Uint32(s.Data[n-tail:])))
	if length < 4 || length > n-tail-len(magic)-2 {
		return fmt.Errorf("malformed: a footer of %d bytes in a file of %d", length, n)
	}
	end := n - tail - length
	footer := rootOf(s.Data[end : n-tail])
	schema := footer.table(6)
	if !footer.has(6) {
		return errors.New("malformed footer: it has no schema")
	}
	if err := checkOrder(schema); err != nil {
		return err
	}
	if err := s.readSchema(schema); err != nil {
		return err
	}
	return s.readBlocks(footer, int64(end))
}

// readBlocks finds the record batches. They must not overlap, so a small file
// can't claim to have many.
func (s *File) readBlocks(footer table, end int64) error {
	// A block has an offset, the length of the metadata, 4 bytes of padding, and
	// the length of the body.
	blocks := footer.vector(10, 24)
	s.batches = make([]batchLocation, 0, len(blocks)/24)
	left := end
	for i := 0; len(blocks) > 0; i, blocks = i+1, blocks[24:] {
		offset, meta, body := int64(binary.LittleEndian.Uint64(blocks)), int64(int32(binary.LittleEndian.Uint32(blocks[8:]))), int64(binary.LittleEndian.Uint64(blocks[16:]))
		if offset < 8 || meta < 8 || body < 0 || offset > end || meta > end-offset || body > end-offset-meta {
			return fmt.Errorf("malformed footer: record batch %d at byte %d, with %d bytes of metadata and %d of data, in a file of %d bytes", i, offset, meta, body, len(s.Data))
		}
		if left -= meta + body; left < 0 {
			return fmt.Errorf("malformed footer: record batches 0 to %d overlap", i)
		}
		s.batches = append(s.batches, batchLocation{int(offset), int(meta), int(body)})
	}
	return nil
}
