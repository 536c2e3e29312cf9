package tables_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// writeOldIndex indexes dir with opts, and makes the index look like one that v0.12.0 built without format settings.
func writeOldIndex(t *testing.T, dir string, opts storage.Options) string {
	t.Helper()
	path := storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "old.index"), storagetest.QuietOptions(t, opts))
	x, err := index.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	x.SelectionRevision, x.Corrections = 0, nil
	x.Options.CSV, x.Options.Orient = nil, ""
	content, err := x.Encode()
	if err != nil {
		t.Fatal(err)
	}
	storagetest.WriteFiles(t, filepath.Dir(path), map[string]string{filepath.Base(path): string(content)})
	return path
}

func TestOldIndexSettlesDoubtsAboutTables(t *testing.T) {
	setting := func(key, value string) storage.Options { return storage.Options{CSV: map[string]string{key: value}} }
	for name, c := range map[string]struct {
		files      storagetest.Tree
		oldReading storage.Options
		rows       int
	}{
		"first row":       {storagetest.Tree{"a.csv": "country,1990\nPeru,1985\nMali,1992\nLaos,1970\n"}, setting("header", "0"), 3},
		"extra header":    {storagetest.Tree{"a.csv": "name,math,art\nAnn,absent,excused\nBo,3,4\nCy,5,6\n"}, setting("header", "0"), 3},
		"repeated header": {storagetest.Tree{"a.csv": "en,de\ndog,Hund\nen,de\n"}, setting("header", "0"), 2},
		"total":           {storagetest.Tree{"a.csv": "k,n\na,11\nb,20\nTotal,31\n"}, setting("skipfooter", "0"), 3},
		"separator":       {storagetest.Tree{"a.csv": "k~n\na~1\nb~2\n"}, setting("sep", ","), 2},
		"stray quote":     {storagetest.Tree{"a.csv": "n,t\n1,\"a\n2,\"b\n"}, setting("quoting", "minimal"), 1},
		"JSON keys":       {storagetest.Tree{"a.json": `{"1001":{"a":1},"5007":{"a":2}}`}, storage.Options{Orient: "index"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			dir := storagetest.InDirectory(t, c.files)
			if _, _, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{}); err == nil {
				t.Error("the file raises no doubt without an index")
			}
			path := writeOldIndex(t, dir, c.oldReading)
			opts := storage.Options{Context: t.Context(), Cache: t.TempDir(), Warn: func(string) {}}
			if rows, err := storagetest.RowCounters["stream"](path, opts); rows != c.rows || err != nil {
				t.Errorf("the stream has %d rows and the error %v, want %d rows", rows, err, c.rows)
			}
			if rows, _, err := storagetest.ReadAllWithWarnings(t, path, storage.Options{}); rows != c.rows || err != nil {
				t.Errorf("the table has %d rows and the error %v, want %d rows", rows, err, c.rows)
			}
		})
	}
}

func TestChangedHashCodesAreKnownAtOpen(t *testing.T) {
	for _, c := range []struct {
		cell, fill  string
		isCorrected bool
	}{{"12.0", "x", true}, {"12", "x", false}, {"", "False", true}, {"", "false", false}} {
		opts := hashing("v")
		opts.FillText = map[string]string{"v": c.fill}
		dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\n7,0\n" + c.cell + ",0\n"})
		for _, path := range []string{dir, writeOldIndex(t, dir, hashing("v"))} {
			if got := hasCorrections(t, path, opts); got != c.isCorrected {
				t.Errorf("%+v: the table %s has a correction: %t", c, path, got)
			}
			stream, err := storage.OpenStream(path, storagetest.QuietOptions(t, opts))
			if err != nil {
				t.Fatal(err)
			}
			if got := stream.Traits().Corrections; (got != nil) != c.isCorrected {
				t.Errorf("%+v: the stream %s has the corrections %q", c, path, got)
			}
			stream.Close()
		}
	}
}

func TestPaddedIDsThatWereAlreadyTextAreNoCorrection(t *testing.T) {
	if hasCorrections(t, storagetest.WriteTextFiles(t, ".csv", "v,y\n007,0\n", "v,y\nK1A,0\n"), storage.Options{}) {
		t.Error("the column has a correction")
	}
}

func TestCategoryOfACellFollowsTheDecimalMarkOfItsFile(t *testing.T) {
	for name, cell := range map[string]string{"1": `"1,0"`, "1,0": "1"} {
		dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\n" + cell + ",0\n"})
		_, err := readTableOrStream(t, dir, storage.Options{Categories: map[string][]string{"v": {name}}}, true)
		if err == nil || !strings.Contains(err.Error(), "unknown category") {
			t.Errorf("the cell %s with the category %q: got %v, want an unknown category", cell, name, err)
		}
	}
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\n\"1,0\",0\n1,0\n2,0\n", "b.csv": "v;y\n2,0;0\n"})
	if got := storagetest.ReadIntegers(t, dir, typeOfV("category"), "v"); got[0] == got[1] || got[2] != got[3] {
		t.Errorf(`got the codes %v, want different ones for "1,0" and 1, and the same for 2 and 2,0`, got)
	}
}
