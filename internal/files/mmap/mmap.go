// Package mmap maps files into memory and allocates memory outside the Go heap.
// On systems other than Unix and Windows, it reads files and allocates on the heap.
package mmap

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// hugePage is the size of a huge page. Smaller allocations don't use them.
const hugePage = 2 << 20

// File is a read-only memory-mapped file.
type File struct {
	mu      sync.Mutex
	bytes   []byte
	version disk.Version
	alloc   *allocation // the backing memory if Fill created the File; otherwise nil

	// For files in a Space:
	space  *Space
	info   os.FileInfo
	name   string
	loaded atomic.Bool
}

// Map maps all of f, which may be closed afterwards. If the file is truncated later, reading past its new end causes
// a memory fault, which debug.SetPanicOnFault turns into a panic. On Windows, the file cannot be truncated, replaced
// or deleted until Close.
func Map(f *os.File) (*File, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("mmap: %w", err)
	}
	switch size := info.Size(); {
	case !disk.IsFile(info):
		return nil, fmt.Errorf("mmap: %s is not a regular file", f.Name())
	case size == 0:
		return &File{version: disk.VersionOfOpen(f, info)}, nil
	case size > math.MaxInt:
		return nil, fmt.Errorf("mmap: file %s is too large to map (%d bytes)", f.Name(), size)
	default:
		b, err := mapFile(f, int(size))
		if err != nil {
			return nil, fmt.Errorf("mmap: failed to map %s (%d bytes): %w", f.Name(), size, explainMapError(err))
		}
		return &File{bytes: b, version: disk.VersionOfOpen(f, info)}, nil
	}
}

// Bytes returns the content of the file, or nil after Close. It may be called on a nil
// File.
func (m *File) Bytes() []byte {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.bytes
}

// Version returns the version that the file had when it was mapped.
func (m *File) Version() disk.Version { return m.version }

// Remap replaces the mapping with a mapping of f at the same address, so concurrent readers are not interrupted. f
// must have the same content. If Remap fails, reading the bytes causes a memory fault.
func (m *File) Remap(f *os.File) error {
	b := m.Bytes()
	if err := mapAt(b, f); err != nil {
		return errors.Join(err, clearMappings(b)) // keep the addresses reserved, so that no other mapping takes them
	}
	return nil
}

// Close unmaps the file. Its bytes must not be used afterwards. Close may be
// called twice, and on a nil File.
func (m *File) Close() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	b := m.bytes
	m.bytes = nil
	if b == nil || m.space != nil {
		return nil
	}
	if m.alloc != nil {
		allocationPool.Put(m.alloc)
		m.alloc = nil
		return nil
	}
	if err := unmapFile(b); err != nil {
		return fmt.Errorf("mmap: failed to unmap %d bytes: %w", len(b), err)
	}
	return nil
}

// Contains reports whether addr points into b.
func Contains(b []byte, addr uintptr) bool { return addr-Address(b) < uintptr(len(b)) }

// Address returns the address at which b begins.
func Address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }

// Huge requests huge pages for b, which should not have been accessed yet. They make the first access about fifty
// times faster. Slices under 4 MiB are ignored, since they may not contain a whole huge page. For a mapped file, the
// request applies to pages that are read from disk later.
func Huge(b []byte) {
	if len(b) >= 2*hugePage {
		adviseHuge(b)
	}
}

// WillNeed starts prefetching b, a range of a mapped file, without waiting for it.
func WillNeed(b []byte) { advise(b, willNeed) }

// Populate blocks until b, a range of a mapped file, is in memory or has failed to load. It uses a system call where
// possible, because the Go scheduler can run other goroutines during a system call, but not during a page fault.
func Populate(b []byte) {
	if populate(b) {
		return
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }() // the reader gets the same fault, and reports it
	for page := range slices.Chunk(b, os.Getpagesize()) {
		populateSink.Store(uint32(page[0]))
	}
}

// populateSink keeps the compiler from optimizing away the reads in Populate.
var populateSink atomic.Uint32

// ReadAhead turns kernel read-ahead on or off for b, a range of a mapped file. It is on by default, which suits
// reading the whole file, but can read a thousand times too much when only a few rows are needed.
func ReadAhead(b []byte, on bool) {
	if on {
		advise(b, normal)
	} else {
		advise(b, random)
	}
}

// Anonymous allocates n zeroed, page-aligned bytes, which the caller must release with Free. Allocations of 2 MiB or
// more use huge pages, which make the first access about fifty times faster. All pages are resident when Anonymous
// returns.
func Anonymous(n int) ([]byte, error) {
	if n < 1 {
		return nil, fmt.Errorf("mmap: invalid allocation size %d: must be positive", n)
	}
	b, err := anonymous(n)
	if err != nil {
		return nil, fmt.Errorf("mmap: failed to allocate %d bytes: %w", n, err)
	}
	for i := 0; i < n; i += os.Getpagesize() {
		b[i] = 0 // reading would not allocate the page
	}
	return b, nil
}

// Lock page-locks memory from Anonymous, so that it is never swapped out. It
// fails if the system or its limits don't allow that.
func Lock(b []byte) error {
	if err := lock(b); err != nil {
		return fmt.Errorf("mmap: failed to lock %d bytes: %w", len(b), err)
	}
	return nil
}

// Free frees memory from Anonymous. b must be the whole slice.
func Free(b []byte) error {
	if err := free(b); err != nil {
		return fmt.Errorf("mmap: failed to free %d bytes: %w", len(b), err)
	}
	return nil
}

// roundUpToPage rounds n up to a multiple of the page size.
func roundUpToPage(n int) int {
	page := os.Getpagesize()
	return (n + page - 1) / page * page
}
