package tables_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func typeOfV(name string) storage.Options {
	return storage.Options{Types: map[string]string{"v": name}}
}

// checkColumnVIsRefused checks that neither a table nor a stream reads column v, even if bad rows are skipped, and that both
// read column y.
func checkColumnVIsRefused(t *testing.T, dir string, opts storage.Options, want string) {
	t.Helper()
	for _, isStreamed := range []bool{false, true} {
		for _, opts.SkipBad = range []int{0, 100} {
			opts.Columns = nil
			if _, err := readTableOrStream(t, dir, opts, isStreamed); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("streamed: %t, SkipBad: %d: got %v, want an error with %q", isStreamed, opts.SkipBad, err, want)
			}
			opts.Columns = []string{"y"}
			if _, err := readTableOrStream(t, dir, opts, isStreamed); err != nil {
				t.Errorf("streamed: %t, SkipBad: %d: reading another column: %v", isStreamed, opts.SkipBad, err)
			}
		}
	}
}

func hasCorrections(t *testing.T, path string, opts storage.Options) bool {
	return storagetest.MustOpen(t, path, storagetest.QuietOptions(t, opts)).Traits().Corrections != nil
}

func TestCSVSpellingsOfAValueShareItsHashCode(t *testing.T) {
	plain := storagetest.WriteTextFiles(t, ".jsonl", `{"v":"7"}`, `{"v":7}`, `{"v":"007"}`, `{"v":"true"}`, `{"v":"1.50"}`, `{"v":-3}`)
	want := storagetest.ReadIntegers(t, plain, hashing("v"), "v")
	for _, text := range []string{"v,y\n7.0,0\n 7,0\n007,0\nTrue,0\n1.50,0\n-3.00,0\n", "v;y\n7,0;0\n7;0\n007;0\nTRUE;0\n1.50;0\n-3,0;0\n"} {
		dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": text})
		if got := storagetest.ReadIntegers(t, dir, hashing("v"), "v"); !slices.Equal(got, want) || !hasCorrections(t, dir, hashing("v")) {
			t.Errorf("%q has the codes %v, want %v and a correction", text, got, want)
		}
	}
	filled := hashing("v")
	filled.FillText = map[string]string{"v": "False"}
	if got := storagetest.ReadIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\nFalse,0\n,0\n"}), filled, "v"); got[0] != got[1] {
		t.Errorf("the cell False and the fill value False have the codes %v", got)
	}
	if hasCorrections(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\nT. Rex,0\n1.5,0\n"}), hashing("v")) {
		t.Error("unchanged codes have a correction")
	}
	if got := storagetest.ReadIntegers(t, storagetest.InDirectory(t, storagetest.Tree{"a.jsonl": `{"v":"7.0"}`}), hashing("v"), "v"); got[0] == want[0] {
		t.Error(`the JSON string "7.0" has the code of 7`)
	}
}

func TestCSVSpellingsOfAValueShareItsCategory(t *testing.T) {
	listing := func(names ...string) storage.Options {
		return storage.Options{Categories: map[string][]string{"v": names}}
	}
	filled := typeOfV("category")
	filled.FillText = map[string]string{"v": "False"}
	twoDays := storagetest.Tree{"0.csv": "v,y\n12,0\n7,0\n", "1.csv": "v,y\n12.0,0\n 7,0\n007,0\n"}
	for name, c := range map[string]struct {
		files       storagetest.Tree
		opts        storage.Options
		want        []int
		isCorrected bool
	}{
		"whole floats":        {twoDays, typeOfV("category"), []int{2, 1, 2, 1, 0}, true},
		"listed as floats":    {twoDays, listing("7.0", "12.0", "007"), []int{1, 0, 1, 0, 2}, true},
		"listed in both ways": {twoDays, listing("12", "12.0", "7", " 7", "007"), []int{0, 2, 1, 3, 4}, false},
		"one writer":          {storagetest.Tree{"0.csv": "v,y\nTrue,0\nFalse,0\n"}, typeOfV("category"), []int{1, 0}, false},
		"listed booleans":     {storagetest.Tree{"0.csv": "v,y\nTrue,0\nfalse,0\n"}, listing("True", "False"), []int{0, 1}, true},
		"filled":              {storagetest.Tree{"0.csv": "v,y\ntrue,0\nfalse,0\n,0\n"}, filled, []int{1, 0, 0}, true},
		"JSON strings":        {storagetest.Tree{"0.jsonl": `{"v":"1"}` + "\n" + `{"v":"1.0"}`}, typeOfV("category"), []int{0, 1}, false},
		"metadata of images": {
			storagetest.Tree{"0.jpg": storagetest.FakeJPEG("a"), "1.jpg": storagetest.FakeJPEG("b"), "metadata.csv": "file_name,v\n0.jpg,1.0\n1.jpg,1\n"},
			typeOfV("category"), []int{0, 0}, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := storagetest.InDirectory(t, c.files)
			for _, path := range []string{dir, storagetest.WriteIndex(t, dir, t.TempDir()+"/a.index", c.opts)} {
				if got := storagetest.ReadIntegers(t, path, c.opts, "v"); !slices.Equal(got, c.want) {
					t.Errorf("%s has the codes %v, want %v", path, got, c.want)
				}
			}
			if got := hasCorrections(t, dir, c.opts); got != c.isCorrected {
				t.Errorf("has a correction: %t, want %t", got, c.isCorrected)
			}
			if c.opts.Categories != nil {
				if _, err := readTableOrStream(t, dir, c.opts, true); err != nil {
					t.Errorf("streaming: %v", err)
				}
			}
		})
	}
}

func TestDeclaredIntegersAcceptWholeFloats(t *testing.T) {
	dir := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\n" + strings.Repeat("120.0,0\n1e+05,0\n-9007199254740993.00,0\n", 50)})
	if got := storagetest.ReadIntegers(t, dir, typeOfV("int64"), "v"); !slices.Equal(got, slices.Repeat([]int{120, 100_000, -9007199254740993}, 50)) {
		t.Errorf("got %v", got)
	}
	for _, text := range []string{"v,y\n1.5,0\n", "v,y\n1e-1,0\n", "v,y\ninf,0\n", "v;y\n1.000;0\n"} {
		storagetest.CheckRefused(t, storagetest.InDirectory(t, storagetest.Tree{"a.csv": text}), typeOfV("int64"), "cannot parse")
	}
}

func TestZeroPaddedIDsInAnotherFileStayText(t *testing.T) {
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".csv", "v\n01\n", "v\n12\n"), storage.Options{}, "v=[1 12]", "")
	for want, texts := range map[string][]string{"v=string|7|007": {"v\n7\n", "v\n007\n"}, "v=string|123|07": {"v\n123\n", "v\n07\n"}} {
		dir := storagetest.WriteTextFiles(t, ".csv", texts...)
		if got, messages := formatFirstRows(t, dir, storagetest.QuietOptions(t, storage.Options{})); got != want || !hasCorrections(t, dir, storage.Options{}) {
			t.Errorf("got %s (%s), want %s and a correction", got, messages, want)
		}
	}
	dir := storagetest.WriteTextFiles(t, ".csv", "v,y\n7,0\n", "v,y\n007,0\n")
	if _, err := readTableOrStream(t, dir, storage.Options{SkipBad: 9, Columns: []string{"v"}}, true); err == nil || !strings.Contains(err.Error(), "Options.Types") {
		t.Errorf("a stream of integers that meets 007 returns %v", err)
	}
	if _, err := readTableOrStream(t, dir, typeOfV("string"), true); err != nil {
		t.Error(err)
	}
}

func TestAmbiguousDecimalMarkIsRefused(t *testing.T) {
	setting := func(key string) storage.Options { return storage.Options{CSV: map[string]string{key: "."}} }
	dir := storagetest.WriteTextFiles(t, ".csv", "v;y\n1.250;1\n980;2\n")
	checkColumnVIsRefused(t, dir, storage.Options{}, `set decimal="." or thousands="."`)
	checkFirstRows(t, dir, setting("thousands"), "v=[1250 980] y=[1 2]", "")
	checkFirstRows(t, dir, setting("decimal"), "v=float[1.25 980] y=[1 2]", "")

	checkColumnVIsRefused(t, storagetest.WriteTextFiles(t, ".csv", "v\ty\n1.250\t28,7\n"), storage.Options{}, "thousands")
	checkColumnVIsRefused(t, storagetest.WriteTextFiles(t, ".csv", "v;y\n0,5;1\n", "v;y\n1.250;1\n"), storage.Options{}, "thousands")

	dir = storagetest.WriteTextFiles(t, ".csv", "v;y\n1,250;1\n", "v;y\n0,5;2\n", "v;y\n2,500;3\n")
	checkFirstRows(t, dir, storage.Options{}, "v=float[1.25 0.5 2.5] y=[1 2 3]", "")
	if _, err := readTableOrStream(t, dir, storage.Options{}, true); err != nil {
		t.Errorf("a stream ignores the decimal mark of its other files: %v", err)
	}
}

func TestIntegersAreNeverRoundedSilently(t *testing.T) {
	const large = "9007199254740993"
	late := "v,y\n" + strings.Repeat("1,0\n", 10_000) + large + ",0\n" // beyond the sample that files are compared by
	dir := storagetest.WriteTextFiles(t, ".csv", "v,y\n0.5,0\n", late)
	checkColumnVIsRefused(t, dir, storage.Options{}, "would be rounded")
	checkFirstRows(t, dir, typeOfV("string"), "v=string|0.5|1|1 y=[0 0 0]", "")
	checkFirstRows(t, dir, typeOfV("float64"), "v=float[0.5 1 1] y=[0 0 0]", "")

	dir = storagetest.WriteTextFiles(t, ".jsonl", `{"v":0.5}`, `{"v":`+large+`}`)
	if got, messages := formatFirstRows(t, dir, storagetest.QuietOptions(t, storage.Options{})); got != "v=json|0.5|"+large {
		t.Errorf("JSON files give %s (%s)", got, messages)
	}

	dir = storagetest.WriteTextFiles(t, ".jsonl", `{"v":null}`+"\n"+`{"v":`+large+`}`)
	storagetest.CheckRefused(t, dir, storage.Options{Fill: map[string]float64{"*": 0.5}}, "would be rounded")
	checkFirstRows(t, dir, storage.Options{Fill: map[string]float64{"*": -1}}, "v=[-1 "+large+"]", "")
}

func TestCategoryOfListsIsRefused(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".jsonl", `{"v":["a","7"],"y":0}`+"\n"+`{"v":["a"],"y":0}`)
	storagetest.CheckRefused(t, dir, typeOfV("category"), "contains lists")
	listed := storage.Options{Categories: map[string][]string{"v": {"a", "7"}}, SkipBad: 9}
	for _, isStreamed := range []bool{false, true} {
		if _, err := readTableOrStream(t, dir, listed, isStreamed); err == nil || !strings.Contains(err.Error(), "use the type hash:N") {
			t.Errorf("streamed: %t: got %v, want the advice to hash the column", isStreamed, err)
		}
	}
	listed.Columns = []string{"y"}
	checkFirstRows(t, dir, listed, "y=[0 0]", "")
	if got, want := storagetest.ReadIntegers(t, dir, hashing("v"), "v"), []int{storedCodes["a"], storedCodes["7"], storedCodes["a"]}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMissingHashedColumnIsRefused(t *testing.T) {
	type click struct {
		User int64 `parquet:"USER"`
		Y    int64 `parquet:"y"`
	}
	for _, files := range []storagetest.Tree{{"a.csv": "USER,y\n7,0\n"}, {"a.parquet": storagetest.EncodeParquet(t, click{7, 0})}, {"a.jsonl": `{"USER":7,"y":0}`}} {
		dir := storagetest.InDirectory(t, files)
		for _, isStreamed := range []bool{false, true} {
			for column, want := range map[string]string{"user": `calls it "USER"`, "usr": "no such column"} {
				if _, err := readTableOrStream(t, dir, hashing(column), isStreamed); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("hashing %q, streamed: %t: got %v, want an error with %q", column, isStreamed, err, want)
				}
			}
			unselected := hashing("USER")
			unselected.Columns = []string{"y"}
			if _, err := readTableOrStream(t, dir, unselected, isStreamed); err != nil {
				t.Error(err)
			}
		}
		inMatrix := hashing("usr")
		inMatrix.Matrices = map[string][]string{"m": {"USER", "y"}}
		storagetest.CheckRefused(t, dir, inMatrix, "no such column")
		if got := storagetest.ReadIntegers(t, dir, hashing("USER"), "USER"); got[0] != storedCodes["7"] {
			t.Errorf("got %v", got)
		}
	}
}
