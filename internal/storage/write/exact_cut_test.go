package write_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// Writer.Copy preserves each original JSON object in an extra __exact__ column. It omits that column only for
// objects that contain a list truncated by Options.MaxLength.
func TestCopyOmitsOriginalValuesOfTruncatedLists(t *testing.T) {
	dir := t.TempDir()
	source, out := filepath.Join(dir, "rows.jsonl"), filepath.Join(dir, "out")
	lines := `{"cut":{"ids":[1,2,3]},"kept":{"a":1}}` + "\n" + `{"cut":{"ids":[4]},"kept":{"a":2}}` + "\n"
	if err := os.WriteFile(source, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	table, err := storage.Open(source, storage.Options{MaxLength: 2, Cache: filepath.Join(dir, "cache")})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	w, err := write.Create(out, write.WriterConfig{RowsPerShard: 2})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Copy(context.Background(), table, batch.Step{Samples: []int{0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	shard, err := os.ReadFile(filepath.Join(out, "part-00000.arrow"))
	if err != nil {
		t.Fatal(err)
	}
	for column, want := range map[string]bool{"kept.__exact__": true, "cut.__exact__": false} {
		if got := bytes.Contains(shard, []byte(column)); got != want {
			t.Errorf("the shard has %s: %v, want %v", column, got, want)
		}
	}
}
