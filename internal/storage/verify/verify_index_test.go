package verify_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// TestReleasedIndexKeepsItsRows opens indexes that v0.12.0 built with the split "train", except for pattern.index, which
// was built from gap/*.jsonl, and exact.index, which was built from gap with the split "*".
func TestReleasedIndexKeepsItsRows(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../testdata/v0.12.0")); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		ids              []int64
		warning, problem string
	}{
		"clean":    {[]int64{0, 1}, "", ""},
		"compound": {[]int64{9, 0, 1}, "", "wrong rows or labels"},
		"gap":      {[]int64{0, 2}, "only 2 of 3 shards", "missing"},
		"pattern":  {[]int64{0, 2}, "only 2 of 3 shards", "missing"},
		"exact":    {[]int64{0, 2}, "only 2 of 3 shards", ""},
		"copy":     {[]int64{0, 1, 0, 1}, "seems to be a copy", "copy"},
	} {
		t.Run(name, func(t *testing.T) {
			path, warnings := filepath.Join(dir, name+".index"), ""
			opts := storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings += message }}
			table, err := storage.Open(path, opts)
			if err != nil {
				t.Fatal(err)
			}
			defer table.Close()
			b, err := table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2, 3}[:table.Len()]})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Release()
			if ids := batch.View[int64](b.Column("id")); !slices.Equal(ids, c.ids) {
				t.Errorf("the IDs are %v, want %v", ids, c.ids)
			}
			if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
				t.Errorf("the warnings are %q, want %q", warnings, c.warning)
			}
			if corrections := table.Traits().Corrections; corrections != nil {
				t.Errorf("the index has the corrections %q, although its rows are unchanged", corrections)
			}

			problems := ""
			sum, err := verify.Dataset(path, opts, nil, func(p verify.Problem) { problems += p.String() })
			if err != nil || (sum.Bad > 0) != (c.problem != "") || !strings.Contains(problems, c.problem) {
				t.Errorf("Verify returned %+v and %v, and reported %q; want %q", sum, err, problems, c.problem)
			}
		})
	}
}

// TestVerifyRechecksReleasedIndexesOfImages uses indexes that v0.12.0 built with the split "train", or "validation" for
// nested.index. In the other two, it mistook a class or a sample's name for the split.
func TestVerifyRechecksReleasedIndexesOfImages(t *testing.T) {
	for name, isWrong := range map[string]bool{"nested": false, "vehicles": true, "names": true} {
		sum, err := verify.Dataset("../testdata/v0.12.0/"+name+".index", storage.Options{Warn: func(string) {}}, nil, func(verify.Problem) {})
		if err != nil || (sum.Bad > 0) != isWrong {
			t.Errorf("%s: Verify returned %+v and %v; want a bad file: %t", name, sum, err, isWrong)
		}
	}
}

func TestIndexKeepsTheCorrectionsOfItsFiles(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl": `{"id":0}`, "$RECYCLE.BIN/b.jsonl": `{"id":1}`})
	index, opts := filepath.Join(t.TempDir(), "a.index"), storage.Options{Cache: t.TempDir(), Warn: func(message string) { t.Error(message) }}
	if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, dir, index} { // the second call uses the cache
		table, err := storage.Open(path, opts)
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		if corrections := table.Traits().Corrections; table.Len() != 1 || len(corrections) != 1 {
			t.Errorf("%s has %d rows and the corrections %q, want one of each", path, table.Len(), corrections)
		}
	}
}
