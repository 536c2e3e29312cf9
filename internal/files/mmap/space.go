package mmap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Space is a reserved address range for more files than a process can map at once. Each file is assigned a fixed
// address. File.Load maps the file there on demand, and Clear unmaps all files.
type Space struct {
	// ReadAhead enables kernel read-ahead for the files that Load maps. See the [ReadAhead] function.
	ReadAhead bool

	limit  func() int // returns the maximum number of files mapped at once
	region []byte     // the reserved address range
	used   int        // number of bytes of region assigned to files

	mu     sync.Mutex
	loaded []*File
}

var (
	// ErrFull is returned by Load if too many files are mapped.
	ErrFull = errors.New("too many files are memory-mapped; read fewer rows at a time, or increase vm.max_map_count")
	// ErrChanged is returned by Load if the file has changed since it was opened.
	ErrChanged = errors.New("the file was truncated or replaced after it was opened")
)

// NewSpace reserves addresses for the files. It maps at most limit() of them at
// once. The caller closes the Space.
func NewSpace(files []string, limit func() int) (*Space, error) {
	size := 0
	for _, name := range files {
		info, err := os.Stat(name)
		if err != nil {
			return nil, fmt.Errorf("mmap: %w", err)
		}
		size += roundUpToPage(int(info.Size()))
	}
	all, err := reserve(max(size, 1))
	if err != nil {
		return nil, fmt.Errorf("mmap: failed to reserve %d bytes of address space for %d files: %w", size, len(files), err)
	}
	return &Space{limit: limit, region: all}, nil
}

// Map is like the [Map] function, but assigns f an address within s. It may unmap the other files in s, so they must
// not be read during the call.
func (s *Space) Map(f *os.File) (*File, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("mmap: %w", err)
	}
	name, err := filepath.Abs(f.Name()) // the working directory may change later
	if err != nil {
		return nil, fmt.Errorf("mmap: %w", err)
	}
	n := int(info.Size())
	if n > len(s.region)-s.used {
		return nil, fmt.Errorf("mmap: %s: %w", name, ErrChanged)
	}
	m := &File{bytes: s.region[s.used : s.used+n : s.used+n], space: s, name: name, info: info, version: disk.VersionOf(info)}
	s.used += roundUpToPage(n)
	err = m.Load()
	if err == ErrFull {
		if err = s.Clear(); err == nil {
			err = m.Load()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("mmap: %s: %w", name, err)
	}
	return m, nil
}

// Load maps a file that belongs to a Space, unless it is already mapped. If it returns ErrFull, call Space.Clear and
// retry.
func (m *File) Load() error {
	if m.space == nil || m.loaded.Load() {
		return nil
	}
	s := m.space
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.loaded.Load() {
		return nil
	}
	if len(s.loaded) >= s.limit() {
		return ErrFull
	}
	f, err := os.Open(m.name)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrChanged
	} else if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	// Remounting a network file system may change the inode.
	isSame := os.SameFile(info, m.info) || info.ModTime().Equal(m.info.ModTime()) && disk.Shared(m.name)
	if !isSame || info.Size() != m.info.Size() {
		return ErrChanged
	}
	if len(m.bytes) > 0 {
		if err := mapAt(m.bytes, f); err != nil {
			return explainMapError(err)
		}
		ReadAhead(m.bytes, s.ReadAhead)
	}
	s.loaded = append(s.loaded, m)
	m.loaded.Store(true)
	return nil
}

// Loaded returns how many files are mapped.
func (s *Space) Loaded() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.loaded)
}

// Clear unmaps all files in s. They must not be read during the call.
func (s *Space) Clear() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := clearMappings(s.region); err != nil {
		return fmt.Errorf("mmap: %w", err)
	}
	for _, m := range s.loaded {
		m.loaded.Store(false)
	}
	s.loaded = s.loaded[:0]
	return nil
}

// Close unmaps all files and frees the addresses. It may be called twice, and on
// a nil Space.
func (s *Space) Close() error {
	if s == nil || s.region == nil {
		return nil
	}
	if err := unmapFile(s.region); err != nil {
		return fmt.Errorf("mmap: %w", err)
	}
	s.region = nil
	return nil
}
