package tables_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// generateLines expands pattern into 30 lines. Each # is replaced by a counter that starts at 11, and each {a/b}
// cycles through its alternatives from line to line.
func generateLines(pattern string) (text string) {
	for i := range 30 {
		line := strings.ReplaceAll(pattern, "#", fmt.Sprint(i+11))
		for strings.Contains(line, "{") {
			before, rest, _ := strings.Cut(line, "{")
			choice, after, _ := strings.Cut(rest, "}")
			words := strings.Split(choice, "/")
			line = before + words[i%len(words)] + after
		}
		text += line + "\n"
	}
	return text
}

func TestMissingCSVHeaderLosesNoRow(t *testing.T) {
	const names = "{Ana/Ben/Cem/Dov/Eli/Fay/Gus}{berg/dal/ez/ford/gaard}"
	for _, c := range storagetest.SubsampleUnlessLong(t, []struct{ header, row string }{
		{"path|text", "wavs/clip-0#.wav|The bell rang # times, and stopped."},
		{"clip|spoken|normalized", "LJ001-00#|printing in the sense of " + names + "|printing in the sense of " + names},
		{"photo,animal", names + ".jpg,{cat/dog}"},
		{"photo,mask", "images/" + names + ".jpg,masks/" + names + ".png"},
		{"kind\tsms", "{ham/spam}\tcall " + names},
		{"en\tde", names + " is at home.\t" + names + " ist zu Hause."},
		{"eng\tfra", "{Go./Run!/I saw him there./We left.}\t{Va !/Cours !/Je l'ai vu.}"},
		{"Q,A", "Who is " + names + "?," + names},
		{"cap,odor,edible", "{x/b/s},{n/a},{e/p/p}"},
		{"day,city", "2020-01-#," + names},
		{"link,alt", "https://example.org/" + names + "," + names},
		{"uid,who", "5f3a9c#be," + names},
		{"mood,line", "{好/坏},今天的天气非常好我们一起去公园散步吧" + names},
		{"a,b,c,d", "#,{?/1/2/3},0.5,70"},
		{"a,b,c", "#,{?/?/?/3},0.5"},
		{"a,b", "{-/1/2/3},#.5"},
		{"make,doors,price", "{audi/bmw/fiat},{?/2/4/4},#00"},
		{"pet,x1,x2", "{cat/dog},{1/5/3},{2/7/9}"},
		{"pet,acres", `{cat/dog},{"1,250"/3/4}`},
		{"size,doors", "#,{5more/2/3/4}"},
		{"sentence", "We met " + names + " there."},
		{"file", names + ".wav"},
	}) {
		t.Run(c.header, func(t *testing.T) {
			dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"with.csv": c.header + "\n" + generateLines(c.row), "without.csv": generateLines(c.row)})
			if rows, _, err := storagetest.ReadAllWithWarnings(t, filepath.Join(dir, "with.csv"), storage.Options{}); rows != 30 || err != nil {
				t.Errorf("with a header: got %d rows and the error %v, want 30 rows", rows, err)
			}
			without := filepath.Join(dir, "without.csv")
			rows, _, err := storagetest.ReadAllWithWarnings(t, without, storage.Options{})
			if err != nil && strings.Contains(err.Error(), "set header=none") {
				rows, _, err = storagetest.ReadAllWithWarnings(t, without, storage.Options{CSV: map[string]string{"header": "none"}})
			}
			if rows != 30 || err != nil {
				t.Errorf("without a header: got %d rows and the error %v, want 30 rows", rows, err)
			}
		})
	}
	list := filepath.Join(storagetest.WriteFiles(t, t.TempDir(), map[string]string{"list.txt": generateLines("wavs/#.wav|It rang # times.")}), "list.txt")
	checkFirstRows(t, list, storage.Options{}, "", "line 1: the first row looks like a row of data")
	storagetest.CheckWarning(t, list, storage.Options{CSV: map[string]string{"header": "none"}}, 30, "")
	storagetest.CheckWarning(t, list, storage.Options{CSV: map[string]string{"header": "0"}}, 29, "")
}

func TestIndexingRefusesAmbiguousHeader(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"list.csv": generateLines("wavs/#.wav|It rang # times.")})
	opts := storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}}
	_, err := storage.WriteIndex(dir, filepath.Join(t.TempDir(), "list.index"), opts)
	if err == nil || !strings.Contains(err.Error(), "looks like a row of data") {
		t.Errorf("got the error %v, want one about a missing header", err)
	}
}

func TestCSVHeadersResemblingDataCauseNoWarning(t *testing.T) {
	for header, row := range map[string]string{
		"text,spam":                   "call me at #,{spam/ham}",
		"word,translation":            "{word/w#/x#/y#/z#/v#},t#",
		"item1,item2":                 "item#,item{1/2/3}#",
		"sentence1,sentence2":         "It is # now.,It was # then.",
		"country,2019,2020":           "{Peru/Mali},#,#.5",
		",0,1":                        "#,#.5,#",
		",400.5,410.5":                "s#,#.5,#",
		"region,NA,EU":                "{north/south},#,#",
		"gene,2020-01-01,2020-01-02":  "g#,#,#",
		"No.,Abbr.":                   "N#.,Dr#.",
		"user.name,user.city":         "{ann/bob}#,{Oslo/Rome}",
		"Sepal.Kind,Petal.Kind":       "{wide/slim},{long/short}",
		"What do you like best?,Why?": "I like # of them.,They are # years old.",
		"gene,Na":                     "g#,#.5",
		"Unknown,b":                   "#,#.5",
		"smoker,age":                  "{smoker/never},#",
		"Timestamp,Please tell us what you think of our new shop": "2020-01-# 10:00,the shop is fine and has # doors",
	} {
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.csv": header + "\n" + generateLines(row)})
		rows, warnings, err := storagetest.ReadAllWithWarnings(t, dir, storage.Options{})
		if rows != 30 || warnings != nil || err != nil {
			t.Errorf("%s: got %d rows, warnings %q, error %v; want 30 rows and no warnings", header, rows, warnings, err)
		}
	}
}

func TestRenamedColumnInMatrixIsACorrection(t *testing.T) {
	dir, opts := storagetest.InDirectory(t, storagetest.Tree{"a.csv": ",f0,f1\n10,20,30\n"}), storage.Options{Matrices: map[string][]string{"x": {"f0", "f1"}}}
	if got := storagetest.ReadIntegers(t, dir, opts, "x"); !slices.Equal(got, []int{20, 30}) || !hasCorrections(t, dir, opts) {
		t.Errorf("got the values %v, want [20 30] with a correction", got)
	}
	if _, _, err := storagetest.ReadAllWithWarnings(t, writeOldIndex(t, dir, storage.Options{}), opts); err == nil {
		t.Error("an index with the names of v0.12.0 is accepted")
	}
}

func TestGeneratedNamesDoNotDisplaceTheHeader(t *testing.T) {
	for _, c := range []struct {
		header, column string
		value          int
		isCorrected    bool
	}{
		{",f0,f1", "f0", 20, true}, // pandas writes its index without a name
		{",f0,f1", "Unnamed: 0", 10, false},
		{"a,a,a.1", "a.1", 30, true},
		{",f0,f1", "f1", 30, false},
		{",a,a", "f0", 10, false},
		{",a,a", "a.1", 30, false},
	} {
		dir, opts := storagetest.InDirectory(t, storagetest.Tree{"a.csv": c.header + "\n10,20,30\n"}), storage.Options{Columns: []string{c.column}}
		if got := storagetest.ReadIntegers(t, dir, opts, c.column); !slices.Equal(got, []int{c.value}) {
			t.Errorf("%+v: got the values %v", c, got)
		}
		if got := hasCorrections(t, dir, opts); got != c.isCorrected {
			t.Errorf("%+v: the table has a correction: %t", c, got)
		}
		_, _, err := storagetest.ReadAllWithWarnings(t, writeOldIndex(t, dir, storage.Options{}), opts)
		if isRejected := err != nil && strings.Contains(err.Error(), "build the index again"); isRejected != c.isCorrected {
			t.Errorf("%+v: an index of v0.12.0 gives the error %v", c, err)
		}
	}
}
