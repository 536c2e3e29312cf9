// Package mmap maps files into memory and allocates memory outside the Go heap.
// On systems without mmap, it reads files and allocates on the heap.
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

// File is a file mapped into memory, for reading only.
type File struct {
	mu      sync.Mutex
	bytes   []byte
	version disk.Version
	copied  *allocation // has the bytes, if Fill has made the File

	// For files in a Space:
	space  *Space
	info   os.FileInfo
	name   string
	loaded atomic.Bool
}

// Map maps all of f, which may be closed afterwards. If the file is truncated
// later, reading the lost part is a fault, which debug.SetPanicOnFault turns
// into a panic.
func Map(f *os.File) (*File, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("mmap: %w", err)
	}
	switch size := info.Size(); {
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("mmap: %s is not a regular file", f.Name())
	case size == 0:
		return &File{version: disk.VersionOf(info)}, nil
	case size > math.MaxInt:
		return nil, fmt.Errorf("mmap: file %s is too large to map (%d bytes)", f.Name(), size)
	default:
		b, err := mapFile(f, int(size))
		if err != nil {
			return nil, fmt.Errorf("mmap: failed to map %s (%d bytes): %w", f.Name(), size, explain(err))
		}
		return &File{bytes: b, version: disk.VersionOf(info)}, nil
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

// Version describes the file at the time when it was mapped.
func (m *File) Version() disk.Version { return m.version }

// Remap maps f in place of the file, at the same address, so readers may go on meanwhile. f must have the same
// content. If Remap fails, reading the bytes is a fault.
func (m *File) Remap(f *os.File) error {
	b := m.Bytes()
	if err := mapAt(b, f); err != nil {
		return errors.Join(err, vacate(b)) // or another mapping could take the address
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
	if m.copied != nil {
		spareAllocations.Put(m.copied)
		m.copied = nil
		return nil
	}
	if err := unmapFile(b); err != nil {
		return fmt.Errorf("mmap: failed to unmap %d bytes: %w", len(b), err)
	}
	return nil
}

// Contains reports whether addr is the address of a byte of b.
func Contains(b []byte, addr uintptr) bool { return addr-Address(b) < uintptr(len(b)) }

// Address returns the address at which b begins.
func Address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }

// Huge asks for huge pages for memory that was allocated and not used yet. They make the first
// access about fifty times faster. Less than 4 MiB may have none. For a mapped file, it applies to
// the pages that are read from the disk later.
func Huge(b []byte) {
	if len(b) >= 2*hugePage {
		adviseHuge(b)
	}
}

// WillNeed starts to read a part of a mapped file into memory, without waiting.
func WillNeed(b []byte) { advise(b, willNeed) }

// Populate waits until a part of a mapped file is in memory, or has failed to come. It prefers a system call,
// because Go runs other goroutines during that, and not during a page fault.
func Populate(b []byte) {
	if populate(b) {
		return
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }() // the reader gets the same fault, and reports it
	for page := range slices.Chunk(b, os.Getpagesize()) {
		touched.Store(uint32(page[0]))
	}
}

// touched keeps the compiler from removing the reads in Populate.
var touched atomic.Uint32

// ReadAhead turns the system's read-ahead on or off for a part of a mapped
// file. It is on at first. That suits a program that reads the whole file, but
// for a few rows it can read a thousand times too much.
func ReadAhead(b []byte, on bool) {
	if on {
		advise(b, normal)
	} else {
		advise(b, random)
	}
}

// Anonymous allocates n zeroed bytes, aligned to a page. The caller frees them
// with Free. From 2 MiB on, it uses huge pages, which make the first access
// about fifty times faster. All pages are present when Anonymous returns.
func Anonymous(n int) ([]byte, error) {
	if n < 1 {
		return nil, fmt.Errorf("mmap: invalid allocation size %d: must be positive", n)
	}
	b, err := anonymous(n)
	if err != nil {
		return nil, fmt.Errorf("mmap: failed to allocate %d bytes: %w", n, err)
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

// pages returns n rounded up to whole pages.
func pages(n int) int {
	page := os.Getpagesize()
	return (n + page - 1) / page * page
}
