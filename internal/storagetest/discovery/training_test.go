package discovery_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeSplitFiles writes pairs of names and contents to a new directory, and returns it.
func writeSplitFiles(t *testing.T, namesAndContents ...string) string {
	t.Helper()
	files := map[string]string{}
	for pair := range slices.Chunk(namesAndContents, 2) {
		files[pair[0]] = pair[1]
	}
	return storagetest.WriteFiles(t, t.TempDir(), files)
}

// firstValueAs returns the first value of the last column of the dataset at path, opened as a "table", a "stream" or
// through an "index". Text is quoted.
func firstValueAs(t *testing.T, how, path string, opts storage.Options) (string, error) {
	t.Helper()
	opts.Cache, opts.Nulls, opts.Warn = t.TempDir(), true, func(string) {}
	if how == "index" {
		index := filepath.Join(t.TempDir(), "test.index")
		if _, err := storage.WriteIndex(path, index, storage.IndexOptions{Options: opts}); err != nil {
			return "", err
		}
		path = index
	}
	var table *storage.Table
	if how == "stream" {
		stream, err := storage.OpenStream(path, opts)
		if err != nil {
			return "", err
		}
		defer stream.Close()
		table = stream.Head()
	} else {
		first, err := storage.Open(path, opts)
		if err != nil {
			return "", err
		}
		defer first.Close()
		opts.Snapshot = first.Snapshot() // pipelines open a table again in this way
		if table, err = storage.Open(path, opts); err != nil {
			return "", err
		}
		defer table.Close()
	}
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{0}})
	if err != nil {
		return "", err
	}
	defer b.Release()
	last := len(table.Columns()) - 1
	row := b.Layout.At(b.Slab, last).Row(0)
	if table.Columns()[last].Kind == "string" {
		return fmt.Sprintf("%q", row.Data), nil
	}
	return fmt.Sprint(batch.Append[float64](nil, row)), nil
}

func TestHeldOutSplitFollowsTrainingSplit(t *testing.T) {
	const isbns, numbers = "n,item\n1,178\n2,155X\n", "n,item\n1,178\n"
	matrix := map[string][]string{"x": nil}
	for _, c := range []struct {
		name          string
		files         []string
		path          string
		opts          storage.Options
		want, wantErr string
	}{
		{name: "CSV numbers become text", files: []string{"train.csv", isbns, "test.csv", "n,item\n1,1.50\n"}, want: `"1.50"`},
		{name: "sibling file", files: []string{"trainset.csv", isbns, "testset.csv", numbers}, path: "testset.csv", want: `"178"`},
		{name: "text in a later training file", files: []string{"train/0.csv", numbers, "train/1.csv", isbns, "test/0.csv", numbers}, want: `"178"`},
		{name: "file without the column", files: []string{"train/0.csv", isbns, "test/0.csv", numbers, "test/1.csv", "n\n2\n"}, want: `"178"`},
		{name: "JSON integers become text", files: []string{"train.jsonl", `{"id":"a"}`, "test.jsonl", `{"id":-12}`}, want: `"-12"`},
		{name: "JSON floats have no unique text", files: []string{"train.jsonl", `{"id":"a"}`, "test.jsonl", `{"id":1.5}`}, wantErr: "training split"},
		{name: "text against numbers", files: []string{"train.csv", numbers, "test.csv", isbns}, wantErr: "training split"},
		{name: "skipping bad rows", files: []string{"train.csv", numbers, "test.csv", isbns}, opts: storage.Options{SkipBad: 9}, wantErr: "training split"},
		{name: "declared type", files: []string{"train.csv", numbers, "test.csv", isbns},
			opts: storage.Options{Types: map[string]string{"item": "string"}}, want: `"178"`},
		{name: "declared missing value", files: []string{"train.csv", numbers, "test.csv", isbns},
			opts: storage.Options{CSV: map[string]string{"na_values": "155X"}}, want: "[178]"},
		{name: "unread column", files: []string{"train.csv", numbers, "test.csv", isbns}, opts: storage.Options{Columns: []string{"n"}}, want: "[1]"},
		{name: "integers against floats", files: []string{"train.csv", numbers, "test.csv", "n,item\n1,0.5\n"}, want: "[0.5]"},
		{name: "empty in training", files: []string{"train.csv", "n,item\n1,\n", "test.csv", isbns}, want: `"178"`},
		{name: "empty strings in training", files: []string{"train.jsonl", `{"id":""}`, "test.jsonl", `{"id":3}`}, want: "[3]"},
		{name: "empty strings as labels", files: []string{"train.jsonl", `{"y":1}`, "test.jsonl", `{"y":""}`}, want: `""`},
		{name: "no training split", files: []string{"test.csv", isbns}, path: "test.csv", want: `"178"`},
		{name: "another table", files: []string{"train_times.csv", "a,b,c,item\n1,2,3,4\n", "test_times.csv", isbns}, path: "test_times.csv", want: `"178"`},
		{name: "matrix order", files: []string{"train.csv", "a,b,c\n1,2,3\n", "test.csv", "c,a,b\n3,1,2\n"},
			opts: storage.Options{Matrices: matrix}, want: "[1 2 3]"},
		{name: "matrix without the label", files: []string{"train.csv", "a,y,b\n1,0,2\n", "test.csv", "b,a\n2,1\n"},
			opts: storage.Options{Matrices: matrix}, want: "[1 2]"},
		{name: "matrix with another column", files: []string{"train.csv", "a,b\n1,2\n", "test.csv", "id,a,b\n9,1,2\n"}, path: "test.csv",
			opts: storage.Options{Matrices: matrix}, wantErr: "Options.Matrices"},
		{name: "names with spaces", files: []string{"train.csv", "a, b, y\n1,2,0\n", "test.csv", "a, b, y\n1,2,0\n"},
			opts: storage.Options{Columns: []string{" y"}, Matrices: matrix}, want: "[1 2]"},
		{name: "listed matrix", files: []string{"train.csv", "a,b\n1,2\n", "test.csv", "id,a,b\n9,1,2\n"},
			opts: storage.Options{Matrices: map[string][]string{"x": {"a", "b"}}}, want: "[1 2]"},
	} {
		for _, how := range []string{"table", "stream", "index"} {
			if how == "index" && c.opts.Matrices != nil { // an index does not determine the matrices
				continue
			}
			t.Run(c.name+"/"+how, func(t *testing.T) {
				opts := c.opts
				if c.path == "" {
					opts.Split = "test"
				}
				got, err := firstValueAs(t, how, filepath.Join(writeSplitFiles(t, c.files...), c.path), opts)
				if got != c.want || err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr)) {
					t.Errorf("got %s and the error %v, want %s and %q", got, err, c.want, c.wantErr)
				}
			})
		}
	}
}

func TestTextInLaterHeldOutFileIsCompared(t *testing.T) {
	dir := writeSplitFiles(t, "train/0.csv", "n,item\n1,178\n", "test/0.csv", "n,item\n1,178\n", "test/1.csv", "n,item\n2,155X\n")
	for _, how := range []string{"table", "index"} {
		if _, err := firstValueAs(t, how, dir, storage.Options{Split: "test"}); err == nil || !strings.Contains(err.Error(), "training split") {
			t.Errorf("%s: got the error %v, want one about the training split", how, err)
		}
	}
}

func TestCategoriesOfUnreadableTrainingSplit(t *testing.T) {
	path := filepath.Join(writeSplitFiles(t, "train.csv", "n,c\n1,A\n2,B\n3\n", "test.csv", "n,c\n1,B\n"), "test.csv")
	_, err := firstValueAs(t, "table", path, storage.Options{Types: map[string]string{"c": "category"}})
	if err == nil || !strings.Contains(err.Error(), "Options.Categories") {
		t.Errorf("got the error %v, want one that asks for the names", err)
	}
	if got, err := firstValueAs(t, "table", path, storage.Options{Categories: map[string][]string{"c": {"A", "B"}}}); got != "[1]" {
		t.Errorf("with the names, got %s and the error %v, want [1]", got, err)
	}
}

func TestCategoricalColumnThatTrainingSplitLacks(t *testing.T) {
	dir := writeSplitFiles(t, "train.csv", "n,c\n1,A\n2,B\n", "test.csv", "group,c\nx,B\n")
	opts := storage.Options{Split: "test", Types: map[string]string{"c": "category", "group": "category"}}
	if got, err := firstValueAs(t, "table", dir, opts); got != "[1]" {
		t.Errorf("got %s and the error %v, want the training split's code [1]", got, err)
	}
}
