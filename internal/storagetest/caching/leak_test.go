package caching_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// No file stays open or mapped after Table.Close, a failed Open, Verify, Writer.Close or Writer.Abort.
func TestNoFileDescriptorOrMappingLeaks(t *testing.T) {
	dir := storagetest.NewImageTable(30).Write(t, 10, 5)
	s := storagetest.MustOpen(t, dir, storage.Options{})
	if got := storagetest.OpenFilesUnder(t, dir); len(got) != 3 {
		t.Errorf("an open table holds %q, want one mapping for each shard", got)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if got := storagetest.OpenFilesUnder(t, dir); len(got) > 0 {
		t.Errorf("after Close: %q", got)
	}

	if _, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); err != nil {
		t.Error(err)
	}
	for _, shard := range []string{"part-00002.arrow", "part-00001.arrow", "part-00000.arrow"} {
		if err := os.Truncate(filepath.Join(dir, shard), 500); err != nil {
			t.Fatal(err)
		}
		for _, opts := range []storage.Options{{}, {Checksums: true}, {Columns: []string{"none"}}} {
			if _, err := storage.Open(dir, opts); err == nil {
				t.Errorf("Open of the truncated %s: no error", shard)
			}
		}
		if _, err := verify.Dataset(dir, storage.Options{}, nil, func(verify.Problem) {}); err != nil {
			t.Error(err)
		}
	}
	if got := storagetest.OpenFilesUnder(t, dir); len(got) > 0 {
		t.Errorf("after failures: %q", got)
	}

	parent := t.TempDir()
	for _, end := range []func(*write.Writer) error{(*write.Writer).Abort, (*write.Writer).Close} {
		w, err := write.Create(filepath.Join(parent, "shards"), write.WriterConfig{RowsPerShard: 10})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Write(storagetest.NewImageTable(25).AllRows()...), end(w)); err != nil {
			t.Error(err)
		}
		if got := storagetest.OpenFilesUnder(t, parent); len(got) > 0 {
			t.Errorf("after a writer: %q", got)
		}
	}
}
