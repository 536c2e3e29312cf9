package mmap

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Four files share a Space that can map only two at a time. Loading a third file returns ErrFull until Clear is
// called, and loading a truncated file returns ErrChanged.
func TestSpaceLimitsNumberOfMappedFiles(t *testing.T) {
	dir := t.TempDir()
	var names []string
	for i, size := range []int{5000, 1, 0, 4096} {
		names = append(names, filepath.Join(dir, fmt.Sprint(i)))
		if err := os.WriteFile(names[i], []byte(strings.Repeat(fmt.Sprint(i), size)), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	s, err := NewSpace(names, func() int { return 2 })
	if err != nil {
		t.Fatal(err)
	}
	var files []*File
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		m, err := s.Map(f)
		f.Close()
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, m)
	}
	for range 2 {
		if err := s.Clear(); err != nil {
			t.Fatal(err)
		}
		for i, m := range files {
			if err := m.Load(); i < 2 && err != nil || i >= 2 && err != ErrFull {
				t.Errorf("Load of file %d: %v", i, err)
			}
		}
		for i, m := range files {
			if err := errors.Join(s.Clear(), m.Load()); err != nil {
				t.Fatal(err)
			}
			if want, err := os.ReadFile(names[i]); err != nil || string(m.Bytes()) != string(want) {
				t.Errorf("file %d has wrong content (%v)", i, err)
			}
		}
	}
	if err := os.Truncate(names[0], 100); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Clear(), files[0].Load()); !errors.Is(err, ErrChanged) {
		t.Errorf("Load of a truncated file: %v, want %v", err, ErrChanged)
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := (*Space)(nil).Close(); err != nil {
		t.Error(err)
	}
}

// The kernel returns ENOMEM when a process has too many mappings, so the error message must suggest increasing
// vm.max_map_count.
func TestMapErrorMentionsMaxMapCount(t *testing.T) {
	err := explainMapError(unix.ENOMEM)
	if !errors.Is(err, unix.ENOMEM) || !strings.Contains(err.Error(), fmt.Sprintf("the process may have reached its limit of %d memory mappings; increase vm.max_map_count", maxMaps())) {
		t.Errorf("got %v, want ENOMEM with advice to increase vm.max_map_count", err)
	}
	if n := MaxFiles(); n < 1000 || n >= maxMaps() {
		t.Errorf("MaxFiles is %d, with a limit of %d mappings", n, maxMaps())
	}
}

func TestMapFallsBackToPrivateMapping(t *testing.T) {
	directIO := func(sharing int) error {
		if sharing == unix.MAP_SHARED {
			return unix.ENODEV
		}
		return nil
	}
	if err := mapSharedOrPrivate(directIO); err != nil {
		t.Errorf("if private mappings work: %v", err)
	}
	err := mapSharedOrPrivate(func(int) error { return unix.ENODEV })
	if !errors.Is(err, unix.ENODEV) || !strings.Contains(err.Error(), "keep both the data and the cache (SHARDFEED_CACHE) on a local disk") {
		t.Errorf("if no mapping works: %v", err)
	}
}
