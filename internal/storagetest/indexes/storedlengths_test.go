package indexes_test

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// checkStoredLengths checks that each shard's stored histogram of sequence lengths matches the actual lengths in the
// named column.
func checkStoredLengths(t *testing.T, s *storage.Table, column string) {
	t.Helper()
	counts, err := s.StoredLengths(t.Context(), column)
	if counts == nil {
		t.Fatalf("no stored lengths: %v", err)
	}
	first := 0
	for shard, rows := range s.Rows() {
		lengths, err := s.LengthsIn(t.Context(), column, first, first+rows)
		if err != nil {
			t.Fatal(err)
		}
		want := map[int]int{}
		for _, n := range lengths {
			want[n]++
		}
		if got, err := counts(shard); err != nil || !maps.Equal(got, want) {
			t.Fatalf("shard %d: got %v, %v, want %v", shard, got, err, want)
		}
		first += rows
	}
}

func TestStoredSequenceLengthsMatchRows(t *testing.T) {
	dir := t.TempDir()
	if err := write.Join(dir, storagetest.NewRaggedTable(50).Write(t, 20, 3), storagetest.NewRaggedTable(0).Write(t, 0, 0), storagetest.NewRaggedTable(31).Write(t, 9, 0)); err != nil {
		t.Fatal(err)
	}
	checkStoredLengths(t, storagetest.MustOpen(t, dir, storage.Options{}), "tokens")
	checkStoredLengths(t, storagetest.MustOpen(t, dir+"/*[15].arrow", storage.Options{MaxLength: 2}), "tokens")
	checkStoredLengths(t, storagetest.MustOpen(t, storagetest.NewImageTable(9).Write(t, 5, 0), storage.Options{}), "image")
	if counts, err := storagetest.MustOpen(t, dir, storage.Options{}).StoredLengths(t.Context(), "boxes"); counts != nil || err != nil {
		t.Errorf("floats have stored lengths, or %v", err)
	}

	defer storagetest.SetMaxEagerBytes(0)()
	defer storagetest.SetMinJoinedChunks(2)()
	server := testserver.Dir(t, dir)
	s := storagetest.MustOpen(t, server.URL+"/part-0000{0..7}.arrow", storage.Options{Cache: t.TempDir()})
	if asked := server.Requests("/.lengths"); asked != nil || len(s.Rows()) >= 7 {
		t.Errorf("Open has asked %d times for the lengths, and joined the files to %v", len(asked), s.Rows())
	}
	server.Reset()
	if _, err := s.StoredLengths(t.Context(), "tokens"); err != nil || server.Requests(".arrow") != nil {
		t.Errorf("requests for shards: %v, and %v", server.Requests(".arrow"), err)
	}
	checkStoredLengths(t, s, "tokens")
}

func TestStaleOrCorruptSequenceLengthsAreNotUsed(t *testing.T) {
	dir, said := storagetest.NewRaggedTable(50).Write(t, 20, 0), ""
	s, name := storagetest.MustOpen(t, dir, storage.Options{Warn: func(text string) { said = text }}), slashpath.Join(dir, ".lengths")
	for _, c := range []struct {
		change func() error
		want   string
		bad    int
	}{
		{func() error {
			return storagetest.CopyFile(filepath.Join(storagetest.NewRaggedTable(51).Write(t, 20, 0), ".lengths"), name)
		}, name + ": ignoring this file", 0},
		{func() error { return os.Truncate(name, 40) }, name + ": cannot load the sequence length file: the stored sequence lengths are corrupt", 1},
		{func() error { return os.Remove(name) }, "", 0},
	} {
		if err := c.change(); err != nil {
			t.Fatal(err)
		}
		said = ""
		counts, err := s.StoredLengths(t.Context(), "tokens")
		if err != nil {
			said = err.Error()
		}
		if counts != nil || !strings.Contains(said, c.want) || c.want == "" && said != "" {
			t.Errorf("got counts, or %q instead of %q", said, c.want)
		}
		if v, err := verify.Dataset(dir, storage.Options{Warn: func(string) {}}, nil, func(verify.Problem) {}); err != nil || v.Bad != c.bad {
			t.Errorf("%q: Verify gives %+v, %v", c.want, v, err)
		}
	}
}
