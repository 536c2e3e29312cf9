package train

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/testimages"
	"github.com/shardfeed/shardfeed/internal/storage"
)

func TestHeldOutSplitIsFoundByDirectoryName(t *testing.T) {
	for folders, want := range map[string]string{
		"testing": "testing", "eval": "eval", "Test": "Test", "test2017": "test2017", "val2017": "val2017",
		"val testing": "testing", "eval test": "test", "dev val": "val", "contest": "train",
	} {
		o := newTestOptions(t, t.TempDir())
		for folder := range strings.FieldsSeq("train " + folders) {
			testimages.WriteClass(t, filepath.Join(o.data, folder, "white"), 255, false)
		}
		sets, err := o.findDatasets(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		table, err := o.input.Open(t.Context(), sets.test.path, storage.Options{Split: sets.test.split, Warn: ignoreWarning})
		if err != nil {
			t.Fatal(err)
		}
		if table.Len() != 10 || !strings.HasPrefix(table.File(0), filepath.ToSlash(filepath.Join(o.data, want, "white"))) {
			t.Errorf("directories %q: the test split has %d images such as %s, want 10 from %s", folders, table.Len(), table.File(0), want)
		}
		table.Close()
	}
}
