package storage_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

func TestLengthsReturnsItemCountPerRow(t *testing.T) {
	t.Cleanup(storagetest.SetMaxFiles(20)) // one table may use half of this limit
	want := storagetest.NewRaggedTable(120)
	for _, rowsPerShard := range []int{0, 2} { // a single shard, then more shards than can be mapped at once
		dir := want.Write(t, rowsPerShard, 1)
		s := storagetest.MustOpen(t, dir, storage.Options{})
		for i, f := range want.Fields {
			got, err := s.Lengths(f.Name)
			if !f.Ragged() {
				if err == nil || !strings.Contains(err.Error(), `variable-length column "id" not found; available columns: [tokens int32[-1] id int64`) {
					t.Errorf("column %v: %v", f, err)
				}
				continue
			}
			var lengths []int
			for row := range want.Rows {
				lengths = append(lengths, len(want.ValueBytes(i, row))/f.Item().RowBytes())
			}
			if err != nil || !slices.Equal(got, lengths) {
				t.Errorf("column %v: %v, %v, want %v", f, got, err, lengths)
			}
		}
		storagetest.CheckSamples(t, s, want, 5, 100)
		t.Run("truncated", func(t *testing.T) {
			needs.ChangingOpenFiles(t)
			name := filepath.Join(dir, "part-00000.arrow")
			if err := os.Truncate(name, 100); err != nil {
				t.Fatal(err)
			}
			if got, err := s.Lengths("tokens"); got != nil || err == nil || !strings.Contains(err.Error(), name+": record batch 0: column \"tokens\": ") {
				t.Errorf("a truncated file: %v, %v", got, err)
			}
		})
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if _, err := s.Lengths("tokens"); err == nil || err.Error() != "shards: the table is closed" {
			t.Errorf("after Close: %v", err)
		}
	}
}
