package storage_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// openFilesUnder lists this process's file descriptors and memory mappings that refer to files under dir.
func openFilesUnder(t *testing.T, dir string) (descriptions []string) {
	t.Helper()
	needs.Linux(t, "/proc")
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range fds {
		if name, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(name, dir) {
			descriptions = append(descriptions, "descriptor of "+name)
		}
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, dir) {
			descriptions = append(descriptions, "mapping "+line)
		}
	}
	return descriptions
}

// No file stays open or mapped after Table.Close, a failed Open, Verify, Writer.Close or Writer.Abort.
func TestNoFileDescriptorOrMappingLeaks(t *testing.T) {
	dir := newImageTable(30).write(t, 10, 5)
	s := mustOpen(t, dir, storage.Options{})
	if got := openFilesUnder(t, dir); len(got) != 3 {
		t.Errorf("an open table holds %q, want one mapping for each shard", got)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if got := openFilesUnder(t, dir); len(got) > 0 {
		t.Errorf("after Close: %q", got)
	}

	if _, err := storage.Verify(dir, storage.Options{}, nil, func(p storage.Problem) { t.Error(p) }); err != nil {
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
		if _, err := storage.Verify(dir, storage.Options{}, nil, func(storage.Problem) {}); err != nil {
			t.Error(err)
		}
	}
	if got := openFilesUnder(t, dir); len(got) > 0 {
		t.Errorf("after failures: %q", got)
	}

	parent := t.TempDir()
	for _, end := range []func(*storage.Writer) error{(*storage.Writer).Abort, (*storage.Writer).Close} {
		w, err := storage.Create(filepath.Join(parent, "shards"), storage.WriterConfig{RowsPerShard: 10})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Write(newImageTable(25).allRows()...), end(w)); err != nil {
			t.Error(err)
		}
		if got := openFilesUnder(t, parent); len(got) > 0 {
			t.Errorf("after a writer: %q", got)
		}
	}
}
