package discovery_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// encodeNPZ returns an .npz file of uint8 vectors, each given as "name=digits".
func encodeNPZ(t *testing.T, arrays string) string {
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	for _, array := range strings.Fields(arrays) {
		name, digits, _ := strings.Cut(array, "=")
		w, err := archive.Create(name + ".npy")
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(w, storagetest.EncodeNumPy("|u1", fmt.Sprintf("(%d,)", len(digits)), digits))
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return file.String()
}

// readVectors returns the columns at path in the notation of encodeNPZ, or the text of the error.
func readVectors(t *testing.T, path string, opts storage.Options) string {
	opts.Warn = func(string) {}
	table, err := storage.Open(path, opts)
	if err != nil {
		return err.Error()
	}
	defer table.Close()
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		return err.Error()
	}
	defer b.Release()
	var columns []string
	for _, f := range b.Layout.Fields() {
		columns = append(columns, f.Name+"="+string(batch.View[uint8](b.Column(f.Name))))
	}
	return strings.Join(columns, " ")
}

func TestSplitsAmongNPZArrays(t *testing.T) {
	const keras, even = "x_train=123 y_train=456 x_test=7 y_test=8", "x_train=12 x_test=34"
	for _, c := range []struct{ arrays, split, columns, want, wantErr string }{
		{arrays: keras, split: "train", want: "x_train=123 y_train=456"},
		{arrays: keras, split: "test", want: "x_test=7 y_test=8"},
		{arrays: keras, split: "all", want: "x=1237 y=4568"},
		{arrays: keras, split: "test+train", want: "x=7123 y=8456"},
		{arrays: keras, split: "val", wantErr: `has no split "val"`},
		{arrays: keras, columns: "y_train", want: "y_train=456"},
		{arrays: keras, columns: "x_test y_test", want: "x_test=7 y_test=8"},
		{arrays: even, wantErr: "has the splits"},
		{arrays: even, split: "train", want: "x_train=12"},
		{arrays: even, split: "*", want: even},
		{arrays: even, columns: "x_train x_test", want: even},
		{arrays: "train_images=12 val_images=3 classes=9", split: "validation", want: "val_images=3"},
		{arrays: "Xtrain=12 ytrain=34 Xtest=56", split: "train", want: "Xtrain=12 ytrain=34"},
		{arrays: "x_train=12 y_train=34 x_test=56", split: "all", wantErr: "cannot be concatenated"},
		{arrays: "x=12 train_mask=10 test_mask=01", want: "x=12 train_mask=10 test_mask=01"},
		{arrays: "train_loss=21 val_loss=32", want: "train_loss=21 val_loss=32"},
		{arrays: "train_station=12 blood_test=34", split: "train", want: "train_station=12 blood_test=34"},
		{arrays: "x=12", split: "test", wantErr: `has no split "test"`},
	} {
		t.Run(c.arrays+" "+c.split+" "+c.columns, func(t *testing.T) {
			for _, root := range (storagetest.DiscoveryCase{Texts: map[string]string{"a.npz": encodeNPZ(t, c.arrays)}}).CreateDatasets(t) {
				got := readVectors(t, root+"/a.npz", storage.Options{Cache: t.TempDir(), Split: c.split, Columns: strings.Fields(c.columns)})
				if c.wantErr == "" && got != c.want || !strings.Contains(got, c.wantErr) {
					t.Errorf("%s: got %q, want %q", root, got, c.want+c.wantErr)
				}
			}
		})
	}
}

func TestNPZSplitsInCacheIndexAndStream(t *testing.T) {
	files := map[string]string{"0.npz": encodeNPZ(t, "x_train=12 x_test=34"), "1.npz": encodeNPZ(t, "x_train=56 x_test=7")}
	dir, cache := storagetest.WriteFiles(t, t.TempDir(), files), t.TempDir()
	_, err := storage.OpenStream(dir, storage.Options{Cache: cache, SkipBad: 10})
	if found, ok := errors.AsType[*storage.SplitError](err); !ok || !slices.Equal(slices.Sorted(maps.Keys(found.Splits)), []string{"test", "train"}) {
		t.Errorf("got %v, want a SplitError with the splits test and train", err)
	}
	for _, c := range []struct{ split, want string }{{"train", "x_train=1256"}, {"test", "x_test=347"}, {"all", "x=1234567"}} {
		opts := storage.Options{Cache: cache, Split: c.split, Context: t.Context()}
		file := storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "x.index"), opts)
		if got := readVectors(t, dir, opts); got != c.want {
			t.Errorf("the directory has %q, want %q", got, c.want)
		}
		if got := readVectors(t, file, storage.Options{Cache: t.TempDir()}); got != c.want {
			t.Errorf("the index has %q, want %q", got, c.want)
		}
		_, digits, _ := strings.Cut(c.want, "=")
		if rows, err := storagetest.RowCounters["stream"](dir, opts); rows != len(digits) || err != nil {
			t.Errorf("the stream of %s has %d rows and the error %v, want %d rows", c.split, rows, err, len(digits))
		}
	}
	if sum, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); sum.Rows != 7 || err != nil {
		t.Errorf("Verify returns %+v and %v, want 7 rows", sum, err)
	}
}

func TestCategoriesOfHeldOutArraysMustBeListed(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.npz": encodeNPZ(t, "y_train=01 y_test=1")})
	opts := storage.Options{Cache: t.TempDir(), Split: "test", Types: map[string]string{"y_test": "category"}}
	if got := readVectors(t, dir, opts); !strings.Contains(got, "list the category names") {
		t.Errorf("got %q, want advice to list the category names", got)
	}
	opts.Categories = map[string][]string{"y_test": {"48", "49"}} // the bytes "0" and "1"
	table := storagetest.MustOpen(t, dir, opts)
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("y_test")); !slices.Equal(got, []int64{1}) {
		t.Errorf("the codes are %v, want [1]", got)
	}
}
