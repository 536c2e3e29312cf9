package write_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// If SkipBad skips a row only in batches, a copy cannot restore the objects of the other rows.
func TestCopyRefusesToFlattenObjects(t *testing.T) {
	source := filepath.Join(t.TempDir(), "rows.jsonl")
	const good, bad = `{"id":1,"m":{"a":1}}` + "\n", `{"id":2,"m":{"a":"x"}}` + "\n"
	for lines, isRefused := range map[string]bool{good + bad + good: true, good + good: false} {
		if err := os.WriteFile(source, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		opts := storage.Options{Cache: t.TempDir(), SkipBad: 1, Types: map[string]string{"m.a": "int32"}, Warn: func(string) {}}
		w, err := write.Create(filepath.Join(t.TempDir(), "out"), write.WriterConfig{RowsPerShard: 2})
		if err != nil {
			t.Fatal(err)
		}
		err = w.Copy(t.Context(), storagetest.MustOpen(t, source, opts), batch.Step{Samples: []int{0, 1}})
		if (err != nil) != isRefused || err != nil && !strings.Contains(err.Error(), `column "m" with its original type`) {
			t.Errorf("copying %q: got error %v, want one about column m: %v", lines, err, isRefused)
		}
		w.Close()
	}
}
