// Package sourcetest provides the conformance suite for storage backends: [TestBackend] for reads, and [TestWrites],
// [TestRace] and [TestUncleanKeys] for object stores. Its servers run in memory, so tests can use testing/synctest.
package sourcetest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Content returns n pseudorandom bytes, using name as the seed.
func Content(name string, n int) []byte {
	seed := [32]byte{}
	copy(seed[:], name)
	b := make([]byte, n)
	rand.NewChaCha8(seed).Read(b)
	return b
}

// TestBackend runs the listing and reading tests against a backend. put must write a file under root, which ends in a
// slash. canList indicates whether the backend can list directories.
func TestBackend(t *testing.T, root string, canList bool, put func(name string, content []byte)) {
	large := 1<<20 + 7
	if testing.Short() {
		large = source.SmallRead + 7
	}
	sizes := map[string]int{
		"train/a/0.bin": 3, "train/a/1.bin": 0, "train/a.bin": 100, "train/b/c/0.bin": large, "train/0 #%+é.bin": 5,
		"train/.hidden": 1, "train/_tmp/0.bin": 1, "train/_SUCCESS": 0, "trainer/0.bin": 1,
		"part-08.bin": 8, "part-09.bin": 9, "part-10.bin": 10, "part-x.txt": 1,
	}
	for name, size := range sizes {
		put(name, Content(name, size))
	}
	ctx := t.Context()
	checked := map[string]bool{} // several test paths match each file
	for _, c := range []struct {
		path         string
		want         []string // nil if no files match
		needsListing bool     // whether the case requires directory listing
	}{
		{"part-08.bin", []string{"part-08.bin"}, false},
		{"part-{08..10}.bin", []string{"part-08.bin", "part-09.bin", "part-10.bin"}, false},
		{"{part-x.txt,part-08.bin}", []string{"part-08.bin", "part-x.txt"}, false},
		{"part-{08..11}.bin", nil, false},
		{"missing", nil, false},
		{"train/", []string{"train/0 #%+é.bin", "train/a.bin", "train/a/0.bin", "train/a/1.bin", "train/b/c/0.bin"}, true},
		{"train", []string{"train/0 #%+é.bin", "train/a.bin", "train/a/0.bin", "train/a/1.bin", "train/b/c/0.bin"}, true},
		{"part-*.bin", []string{"part-08.bin", "part-09.bin", "part-10.bin"}, true},
		{"tr*n", []string{"train/0 #%+é.bin", "train/a.bin", "train/a/0.bin", "train/a/1.bin", "train/b/c/0.bin"}, true},
		{"train/a*", []string{"train/a.bin", "train/a/0.bin", "train/a/1.bin"}, true},
		{"train/?/", []string{"train/a/0.bin", "train/a/1.bin", "train/b/c/0.bin"}, true},
		{"train*/b*", []string{"train/b/c/0.bin"}, true},
		{"part-?[89].*", []string{"part-08.bin", "part-09.bin"}, true},
		{"train/*/*.bin", []string{"train/a/0.bin", "train/a/1.bin"}, true},
		{"train/_*/*", []string{"train/_tmp/0.bin"}, true},
		{"train/_SUCCESS", []string{"train/_SUCCESS"}, false},
		{"*.parquet", nil, true},
		{"missing/", nil, true},
	} {
		if c.needsListing && !canList {
			continue
		}
		files, err := source.List(ctx, root+c.path)
		isExpected := err == nil
		if c.want == nil {
			isExpected = errors.Is(err, fs.ErrNotExist) && strings.Contains(err.Error(), root)
		}
		if !isExpected {
			t.Errorf("%s: %v", c.path, err)
		}
		var got []string
		for _, f := range files {
			name := strings.TrimPrefix(f.Name, root)
			got = append(got, name)
			if f.Size != int64(sizes[name]) || f.Tag == "" {
				t.Errorf("%s: %+v, want %d bytes", c.path, f, sizes[name])
			}
			if !checked[name] || !testing.Short() {
				CheckReads(t, f, Content(name, sizes[name]))
			}
			checked[name] = true
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.path, got, c.want)
		}
	}
	for path, want := range map[string]string{
		"part-08.bin": "part-08.bin", "train": "b/c/0.bin", "train/": "b/c/0.bin", "train/b": "c/0.bin", "tr*n": "b/c/0.bin",
		"train/?/": "c/0.bin", "train/?/?": "0.bin", "train/b/c/*.bin": "0.bin", "{train/b,part-08.bin}": "part-08.bin c/0.bin", "train/{b,}": "c/0.bin",
	} {
		files, err := source.List(ctx, root+path)
		if !canList && files == nil {
			continue
		}
		below := ""
		for _, f := range files {
			if strings.Contains(f.Name, "b/c/") || strings.Contains(f.Name, "part") {
				below += " " + f.Below()
			}
		}
		if err != nil || below != " "+want {
			t.Errorf("%s: below it lies%s, want %s, %v", path, below, want, err)
		}
	}
	testChanged(t, root, put)
}

// CheckReads checks that sequential and concurrent random reads of f return want, and that reads fail after
// cancellation.
func CheckReads(t *testing.T, f source.File, want []byte) {
	t.Helper()
	s, err := source.OpenSequential(t.Context(), f)
	if err != nil {
		t.Fatal(err)
	}
	got := bytes.NewBuffer(make([]byte, 0, len(want)+bytes.MinRead))
	if _, err := got.ReadFrom(s); err != nil || !bytes.Equal(got.Bytes(), want) {
		t.Errorf("%s: OpenSequential has %d bytes, want %d: %v", f.Name, got.Len(), len(want), err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	r, err := source.Open(ctx, f)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			off := len(want) * i / 8
			b := make([]byte, len(want)/4+1)
			n, err := r.ReadAt(b, int64(off))
			if end := min(off+len(b), len(want)); !bytes.Equal(b[:n], want[off:end]) || n < len(b) != (err == io.EOF) {
				t.Errorf("%s: %d bytes at %d: %v", f.Name, n, off, err)
			}
		})
	}
	wg.Wait()
	cancel()
	if _, err := r.ReadAt(make([]byte, 1), 0); !errors.Is(err, context.Canceled) {
		t.Errorf("%s: a read after the context's end: %v", f.Name, err)
	}
}

// testChanged checks that reading a file that changed after it was listed either fails or returns the old content.
func testChanged(t *testing.T, root string, put func(name string, content []byte)) {
	put("changes", Content("old", 100))
	files, err := source.List(t.Context(), root+"changes")
	if err != nil {
		t.Fatal(err)
	}
	r, err := source.Open(t.Context(), files[0])
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	put("changes", Content("new", 101))
	got := make([]byte, 10)
	if _, err := r.ReadAt(got, 0); err != nil && (!errors.Is(err, remote.ErrChanged) || !strings.Contains(err.Error(), files[0].Name)) {
		t.Error(err)
	} else if err == nil && !bytes.Equal(got, Content("old", 10)) {
		t.Error("a changed file is read without an error")
	}
	s, err := source.OpenSequential(t.Context(), files[0])
	if err == nil {
		got, err = io.ReadAll(s)
		s.Close()
	}
	if !errors.Is(err, remote.ErrChanged) && (err != nil || !bytes.Equal(got, Content("old", 100))) { // the Hub keeps old commits
		t.Errorf("a stream of a changed file: %v", err)
	}
}
