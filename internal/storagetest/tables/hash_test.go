package tables_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// The codes are a stored format. These are from Python's xxhash package: xxh3_64_intdigest(text) % 1000003.
var storedCodes = map[string]int{"a": 103908, "Käse": 245229, "007": 115010, "1.50": 629858, "7": 218222, "-3": 295693, strings.Repeat("x", 300): 467205}

func hashing(columns ...string) storage.Options {
	opts := storage.Options{Types: map[string]string{}}
	for _, column := range columns {
		opts.Types[column] = "hash:1000003"
	}
	return opts
}

func TestHashCodes(t *testing.T) {
	long := strings.Repeat("x", 300)
	for name, c := range map[string]struct {
		files  storagetest.Tree
		column string
		want   []string
	}{
		"CSV cells as written":   {storagetest.Tree{"0.csv": "v,y\n007,0\n7,0\n-3,0\n", "1.csv": "v,y\nKäse,0\n" + long + ",0\n"}, "v", []string{"007", "7", "-3", "Käse", long}},
		"CSV cells like floats":  {storagetest.Tree{"0.csv": "v,y\n7,0\n1.50,0\n"}, "v", []string{"7", "1.50"}},
		"JSON of mixed types":    {storagetest.Tree{"0.jsonl": `{"v":7}` + "\n" + `{"v":"K\u00e4se"}` + "\n" + `{"v":-3}`}, "v", []string{"7", "Käse", "-3"}},
		"JSON lists":             {storagetest.Tree{"0.jsonl": `{"v":["a",7]}` + "\n" + `{"v":[]}`, "1.jsonl": `{"v":[-3]}`}, "v", []string{"a", "7", "-3"}},
		"partitions as written":  {storagetest.Tree{"v=007/0.csv": "y\n0\n", "v=7/0.csv": "y\n0\n"}, "v", []string{"007", "7"}},
		"classes by their names": {storagetest.Photos("Käse", "a"), "label", []string{"Käse", "Käse", "a", "a"}},
		"metadata of images":     {storagetest.Tree{"0.jpg": storagetest.FakeJPEG(""), "metadata.csv": "file_name,v\n0.jpg,007\n"}, "v", []string{"007"}},
	} {
		var want []int
		for _, value := range c.want {
			want = append(want, storedCodes[value])
		}
		dir := storagetest.InDirectory(t, c.files)
		paths := []string{dir, storagetest.WriteIndex(t, dir, t.TempDir()+"/a.index", hashing(c.column))}
		if !strings.HasPrefix(name, "JSON") { // an index can't tell lists from other JSON
			paths = append(paths, storagetest.WriteIndex(t, dir, t.TempDir()+"/plain.index", storage.Options{}))
		}
		for _, path := range paths {
			if got := storagetest.ReadIntegers(t, path, hashing(c.column), c.column); !slices.Equal(got, want) {
				t.Errorf("%s, from %s: got %v, want %v", name, filepath.Base(path), got, want)
			}
		}
	}
}

func TestHashInMatrixWithMissingValues(t *testing.T) {
	dir, opts := storagetest.InDirectory(t, storagetest.Tree{"a.csv": "a,b,c\na,,\n,007,\n"}), hashing("a", "b", "c")
	opts.Matrices = map[string][]string{"m": {"a", "b", "c"}}
	opts.Fill, opts.FillText = map[string]float64{"a": -1, "c": 0}, map[string]string{"*": "7"}
	want := []int{storedCodes["a"], storedCodes["7"], 0, -1, storedCodes["007"], 0}
	if got := storagetest.ReadIntegers(t, dir, opts, "m"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHashErrors(t *testing.T) {
	row := func(value string) string {
		return storagetest.InDirectory(t, storagetest.Tree{"a.jsonl": `{"x":0.5,"v":` + value + "}\n"})
	}
	typed := func(name string) storage.Options { return storage.Options{Types: map[string]string{"v": name}} }
	inFloatMatrix := typed("hash:20000000")
	inFloatMatrix.Matrices = map[string][]string{"m": {"x", "v"}}
	withFloatFill := typed("hash:5")
	withFloatFill.Fill = map[string]float64{"*": 0.5}
	indexed := func(name string) string {
		return storagetest.WriteIndex(t, row("1"), t.TempDir()+"/a.index", typed(name))
	}
	for _, c := range []struct {
		path string
		opts storage.Options
		want string
	}{
		{row("1"), typed("hash"), "positive"},
		{row("1"), typed("hash:0"), "positive"},
		{row("1"), typed("hash:-5"), "positive"},
		{row("1"), typed("hash:1e6"), "positive"},
		{row("1.0"), typed("hash:5"), "pandas stores integers as floats"},
		{row(`["a",1.5]`), typed("hash:5"), "pandas stores integers as floats"},
		{row("true"), typed("hash:5"), "only text, bytes, integers"},
		{row(`[["a"]]`), typed("hash:5"), "only text, integers"},
		{storagetest.InDirectory(t, storagetest.Tree{"a.csv": "v,y\n1,0\n,0\n"}), withFloatFill, "set a separate fill value"},
		{row("1"), inFloatMatrix, "would round the hash codes"},
		{indexed("hash:5"), typed("hash:6"), "built with the type hash:5"},
		{indexed("hash:5"), typed("category"), "built with the type hash:5"},
		{indexed("category"), typed("hash:5"), "built with the type category"},
	} {
		if _, _, err := storagetest.ReadAllWithWarnings(t, c.path, c.opts); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: got %v, want an error with %q", c.opts.Types, err, c.want)
		}
	}
}

// A new file can change the codes of the categories in the others, whose cached rows are then stale.
func TestIndexedCategoriesFollowNewFiles(t *testing.T) {
	dir, name := storagetest.InDirectory(t, storagetest.Tree{"0.csv": "v,y\nb,0\n"}), t.TempDir()+"/a.index"
	opts := storage.Options{Cache: t.TempDir(), Types: map[string]string{"v": "category"}}
	for _, want := range [][]int{{0}, {1, 0}} {
		os.Remove(name)
		if got := storagetest.ReadIntegers(t, storagetest.WriteIndex(t, dir, name, storage.Options{}), opts, "v"); !slices.Equal(got, want) {
			t.Errorf("got the codes %v, want %v", got, want)
		}
		storagetest.WriteFiles(t, dir, storagetest.Tree{"1.csv": "v,y\na,0\n"})
	}
}

// namesCSV returns a table with the given number of columns, each of which has rows distinct names of the given length.
func namesCSV(t *testing.T, columns, rows, length int) (path string, opts storage.Options) {
	opts.Types = map[string]string{}
	var text strings.Builder
	for row := -1; row < rows; row++ {
		for column := range columns {
			if row < 0 {
				opts.Types[fmt.Sprint("c", column)] = "category"
				fmt.Fprint(&text, "c", column, ",")
			} else {
				fmt.Fprintf(&text, "u%0*d,", length-1, row)
			}
		}
		if row < 0 {
			text.WriteString("y\n")
		} else {
			text.WriteString("1\n")
		}
	}
	return storagetest.InDirectory(t, storagetest.Tree{"a.csv": text.String()}), opts
}

func TestLimitsOnCategories(t *testing.T) {
	for _, c := range []struct {
		columns, rows, length int
		want                  string
		isLong                bool
	}{
		{1, 110_000, 36, "", false},
		{1, 200_001, 7, `column "c0" has more than 200000 categories; give it the type hash:N`, false},
		{4, 1 << 14, 1 << 10, "", true},
		{4, 1<<14 + 1, 1 << 10, "exceed 64 MiB; give it the type hash:N", true},
	} {
		if c.isLong && storagetest.LongOrQuick(t, 1, 0) == 0 {
			continue
		}
		path, opts := namesCSV(t, c.columns, c.rows, c.length)
		table, err := storage.Open(path, storagetest.QuietOptions(t, opts))
		if c.want != "" || err != nil {
			if c.want == "" || err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: got %v", c, err)
			}
			continue
		}
		if got, inColumn := len(table.Categories()["c0"]), len(table.Columns()[0].Classes); got != c.rows || inColumn != c.rows {
			t.Errorf("%+v: got %d categories and %d classes", c, got, inColumn)
		}
		table.Close()
	}
}

// The class file has its names even if its tables were joined. Without it, the shards don't open.
func TestClassFile(t *testing.T) {
	names := []string{"a", strings.Repeat("b", 4<<20)}
	var tables []string
	for range 2 {
		dir := t.TempDir() + "/table"
		w, err := write.Create(dir, write.WriterConfig{Classes: map[string][]string{"y": names}})
		if err == nil {
			err = errors.Join(w.Write(batch.Values("y", []int64{1})), w.Close())
		}
		if tables = append(tables, dir); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir() + "/joined"
	if err := write.Join(dir, tables...); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, storagetest.WriteIndex(t, dir, t.TempDir()+"/a.index", storage.Options{})} {
		if table := storagetest.MustOpen(t, path, storage.Options{Cache: t.TempDir()}); !slices.Equal(table.Columns()[0].Classes, names) {
			t.Errorf("%s has other class names", path)
		}
	}
	if verified, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { t.Error(p.Err) }); err != nil {
		t.Errorf("Verify returned %+v and %v", verified, err)
	}
	if err := os.Remove(dir + "/.classes"); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(dir, storage.Options{}); err == nil || !strings.Contains(err.Error(), ".classes next to this shard, which is missing") {
		t.Errorf("without the class file, got %v", err)
	}
}
