package storage_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Read returns the correct rows when a table has more shards than can be memory-mapped at once.
func TestReadWithMoreShardsThanMappingLimit(t *testing.T) {
	t.Cleanup(storagetest.SetMaxFiles(20)) // one table may use half of this limit
	want := storagetest.NewRaggedTable(120)
	dir := want.Write(t, 2, 1) // 60 shards
	s, err := storage.Open(dir, storage.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	for g := range 4 {
		readers.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(g)))
			for range 200 {
				storagetest.CheckSamples(t, s, want, random.Perm(120)[:1+random.IntN(10)]...)
			}
		})
	}
	readers.Wait()
	if n := len(storagetest.OpenFilesUnder(t, dir)); n > 10 {
		t.Errorf("%d shards are mapped at once", n)
	}

	wide := make([]int, 11)
	for i := range wide {
		wide[i] = 2 * i
	}
	if _, err := s.Read(t.Context(), batch.Step{Samples: wide}); err == nil || !strings.Contains(err.Error(), "read fewer rows at a time, or increase vm.max_map_count") {
		t.Errorf("a step of 11 shards: %v", err)
	}

	// Read detects files that changed while they were not mapped.
	storagetest.CheckSamples(t, s, want, 100, 102, 104, 106, 108, 110, 112, 114, 116, 118)
	cut, replaced, gone := filepath.Join(dir, "part-00000.arrow"), filepath.Join(dir, "part-00001.arrow"), filepath.Join(dir, "part-00002.arrow")
	if err := os.Truncate(cut, 100); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(dir, "part-00003.arrow"), replaced); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(gone); err != nil {
		t.Fatal(err)
	}
	for sample, name := range map[int]string{1: cut, 2: replaced, 4: gone} {
		if _, err := s.Read(t.Context(), batch.Step{Samples: []int{sample, 119}}); err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), "the file was truncated, replaced or touched after it was opened") {
			t.Errorf("sample %d: %v", sample, err)
		}
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	if got := storagetest.OpenFilesUnder(t, dir); len(got) > 0 {
		t.Errorf("after Close: %q", got)
	}
}
