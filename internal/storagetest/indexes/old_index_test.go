package indexes_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// TestReleasedIndexKeepsTheRowsThatItCounted opens indexes that v0.12.0 built of tar archives, and of folders whose metadata
// lists a missing file. skipping.index was built from masks with --skip-bad.
func TestReleasedIndexKeepsTheRowsThatItCounted(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../storage/testdata/v0.12.0")); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ column, want string }{
		"clutter":  {"txt", "a b c"},
		"links":    {"txt", "a b"}, // as many rows as now, but other ones
		"joined":   {"txt", "a"},
		"clips":    {"file_name", "0.wav 1.wav"},
		"masks":    {"mask_file_name", "0_mask.png 1_mask.png"},
		"skipping": {"mask_file_name", "0_mask.png 1_mask.png"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(dir, name+".index")
			if got := storagetest.ReadTextColumn(t, path, c.column, storage.Options{}); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			opts := storage.Options{Context: t.Context(), Cache: t.TempDir(), Warn: func(string) {}}
			if rows, err := storagetest.RowCounters["stream"](path, opts); rows != len(strings.Fields(c.want)) || err != nil {
				t.Errorf("the stream has %d rows and the error %v, want the rows %q", rows, err, c.want)
			}
			stream, err := storage.OpenStream(path, opts)
			if err != nil {
				t.Fatal(err)
			}
			defer stream.Close()
			if corrections := stream.Traits().Corrections; corrections != nil {
				t.Errorf("the index has the corrections %q, although its rows are unchanged", corrections)
			}

			problems := ""
			sum, err := verify.Dataset(path, opts, nil, func(p verify.Problem) { problems += p.String() })
			if err != nil || sum.Bad == 0 || !strings.Contains(problems, "the index needs to be built again") {
				t.Errorf("Verify returned %+v and %v, and reported %q; want the advice to build the index again", sum, err, problems)
			}
		})
	}
}
