package format

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// The data sets in testdata were written and read by other programs: make.py says by
// which. Each is a directory or a file, and has an entry in expected.json.
type expected struct {
	Format  string `json:"format"`
	Rows    int    `json:"rows"`
	Options `json:"options"`
	Columns []expectedColumn `json:"columns"`
}

type expectedColumn struct {
	Name    string   `json:"name"`
	Type    string   `json:"type"` // as Column.String returns it
	Classes []string `json:"classes,omitempty"`
	Nulls   []int    `json:"nulls,omitempty"` // the rows that are null
	// SHA256 is that of the values, one row after the other, as shardfeed inspect
	// --digest prints it. Nulls have zeros or no bytes.
	SHA256 string `json:"sha256"`
}

func expectations(t *testing.T) (all map[string]expected) {
	t.Helper()
	text, err := os.ReadFile("testdata/expected.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &all); err != nil {
		t.Fatal(err)
	}
	return all
}

// open finds the parts of a data set.
func open(path string, opts Options) (*Format, []Part, error) {
	files, err := source.List(context.Background(), path)
	if err != nil {
		return nil, nil, err
	}
	f, files, err := Find(context.Background(), files, len(files) == 1)
	if err != nil {
		return nil, nil, err
	}
	parts, err := f.Open(context.Background(), &Set{Files: files, Options: opts})
	return f, parts, err
}

// readAll returns the rows of some parts as one column each.
func readAll(parts []Part) (all []Column, err error) {
	rows := 0
	for _, p := range parts {
		first, before := rows, slices.Clone(all)
	again:
		err := p.Read(context.Background(), func(columns []Column) error {
			byName := map[string]Column{}
			for _, c := range columns {
				byName[c.Name] = c
				if err := check(c, columns[0].Rows); err != nil {
					return err
				}
			}
			for i, a := range all {
				c, ok := byName[a.Name]
				if !ok {
					c = Nulls(a.Name, columns[0].Rows)
				}
				if all[i], err = join(a, c); err != nil {
					return err
				}
				delete(byName, a.Name)
			}
			for _, c := range columns {
				if _, ok := byName[c.Name]; ok {
					c, err := join(Nulls(c.Name, rows), c)
					if err != nil {
						return err
					}
					all = append(all, c)
				}
			}
			rows += columns[0].Rows
			return nil
		})
		if errors.Is(err, ErrAgain) {
			rows, all = first, slices.Clone(before)
			goto again
		}
		if err != nil {
			return nil, err
		}
		if p.Rows > 0 && p.Bytes == 0 {
			return nil, fmt.Errorf("part %s doesn't say how large it is: the cache needs to know", p.Name)
		}
		if p.Rows >= 0 && p.Rows != rows-first {
			return nil, fmt.Errorf("part %s has %d rows, and %d before it was read", p.Name, rows-first, p.Rows)
		}
		for i, c := range p.Columns {
			if rows == first {
				break // no rows, no columns
			}
			if _, err := Merge(c, all[i]); c.Name != all[i].Name || err != nil {
				return nil, fmt.Errorf("part %s has the column %v, and %v before it was read (%v)", p.Name, all[i], c, err)
			}
		}
	}
	return all, nil
}

// check checks whether the parts of a column fit together.
func check(c Column, rows int) error {
	size, want := c.RowBytes(), c.Rows
	if c.Ragged() {
		size = c.Item().RowBytes()
		if len(c.Offsets) != c.Rows+1 || c.Offsets[0] != 0 {
			return fmt.Errorf("column %q has the offsets %v for %d rows", c.Name, c.Offsets, c.Rows)
		}
		if want = int(c.Offsets[c.Rows]); !slices.IsSorted(c.Offsets) {
			return fmt.Errorf("column %q: rows end before they begin: %v", c.Name, c.Offsets)
		}
	}
	if c.Rows != rows || c.Kind != "" && len(c.Data) != want*size || c.Null != nil && len(c.Null) != rows {
		return fmt.Errorf("column %q: %d rows of %d, %d bytes, %d nulls", c.Name, c.Rows, rows, len(c.Data), len(c.Null))
	}
	return nil
}

// join returns the rows of a, and then those of b.
func join(a, b Column) (Column, error) {
	to, err := Merge(a, b)
	if err != nil {
		return a, err
	}
	if a.Null == nil && b.Null != nil {
		a.Null = make([]bool, a.Rows)
	}
	if a.Null != nil {
		null := b.Null
		if null == nil {
			null = make([]bool, b.Rows)
		}
		a.Null = append(a.Null, null...)
	}
	if to.Kind != "" {
		c := b.As(to)
		null := a.Null
		a = a.As(to)
		a.Null = null
		a.Data = append(bytes.Clone(a.Data), c.Data...)
		for _, end := range c.Offsets[min(1, len(c.Offsets)):] {
			a.Offsets = append(a.Offsets, a.Offsets[a.Rows]+end)
		}
	}
	a.Rows += b.Rows
	return a, nil
}

func describe(c Column) expectedColumn {
	sum := sha256.Sum256(c.Data)
	e := expectedColumn{Name: c.Name, Type: c.String(), Classes: c.Classes, SHA256: hex.EncodeToString(sum[:])}
	for row, null := range c.Null {
		if null {
			e.Nulls = append(e.Nulls, row)
		}
	}
	return e
}

func TestFormats(t *testing.T) {
	seen := map[string]bool{}
	for name, want := range expectations(t) {
		t.Run(name, func(t *testing.T) {
			f, parts, err := open("testdata/"+name, want.Options)
			if err != nil {
				t.Fatal(err)
			}
			seen[f.Name] = true
			for range 2 { // parts can be read again
				columns, err := readAll(parts)
				if err != nil {
					t.Fatal(err)
				}
				got := expected{Format: f.Name}
				for _, c := range columns {
					got.Rows = c.Rows
					got.Columns = append(got.Columns, describe(c))
				}
				for i := range min(len(got.Columns), len(want.Columns)) {
					if g, w := got.Columns[i], want.Columns[i]; !reflect.DeepEqual(g, w) {
						t.Errorf("column %d: got\n%+v, want\n%+v", i, g, w)
					}
				}
				if got.Format != want.Format || got.Rows != want.Rows || len(got.Columns) != len(want.Columns) {
					t.Fatalf("got %d rows and %d columns of %s, want %d and %d of %s",
						got.Rows, len(got.Columns), got.Format, want.Rows, len(want.Columns), want.Format)
				}
			}
			refused := errors.New("refused")
			for _, p := range parts {
				if err := p.Read(context.Background(), func([]Column) error { return refused }); !errors.Is(err, refused) {
					t.Errorf("part %s: the error of write is lost: %v", p.Name, err)
				}
				ctx, cancel := context.WithCancel(context.Background())
				cancel()
				if err := p.Read(ctx, func([]Column) error { return nil }); !errors.Is(err, context.Canceled) {
					t.Errorf("part %s is read after the end of its context: %v", p.Name, err)
				}
			}
		})
	}
	for _, f := range All {
		if !seen[f.Name] {
			t.Errorf("testdata has no data set of format %s", f.Name)
		}
	}
}

// A file that was cut short or damaged gives an error that names it, or fewer rows.
func TestDamaged(t *testing.T) {
	for name, want := range expectations(t) {
		files, err := source.List(context.Background(), "testdata/"+name)
		if err != nil {
			t.Fatal(err)
		}
		if len(files) > 1 {
			continue
		}
		whole, err := os.ReadFile(files[0].Name)
		if err != nil {
			t.Fatal(err)
		}
		damaged := filepath.Join(t.TempDir(), filepath.Base(files[0].Name))
		for i := range 40 {
			text := bytes.Clone(whole[:len(whole)*i/40])
			if i%2 == 1 { // flip a bit instead
				text = bytes.Clone(whole)
				text[len(whole)*i/40] ^= 1 << (i % 8)
			}
			if err := os.WriteFile(damaged, text, 0o666); err != nil {
				t.Fatal(err)
			}
			_, parts, err := open(damaged, want.Options)
			if err == nil {
				_, err = readAll(parts)
			}
			if err != nil && !errors.Is(err, ErrUnknown) && !strings.Contains(err.Error(), filepath.Base(damaged)) {
				t.Errorf("%s, damage %d: the error doesn't name the file: %v", name, i, err)
			}
		}
	}
}

// fuzz reads files of one format with any content. It must fail or return columns
// that fit together, and not take more memory than a good file of that size.
func fuzz(f *testing.F, format *Format) {
	if testing.Short() {
		f.Skip("it takes long with the race detector, and has one goroutine")
	}
	for name, want := range expectations(&testing.T{}) {
		if files, err := source.List(context.Background(), "testdata/"+name); err == nil && want.Format == format.Name && len(files) == 1 {
			text, err := os.ReadFile(files[0].Name)
			if err != nil {
				f.Fatal(err)
			}
			if len(text) < 1<<16 {
				f.Add(text)
			}
		}
	}
	name := filepath.Join(f.TempDir(), "file"+format.Suffixes[0])
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := os.WriteFile(name, text, 0o666); err != nil {
			t.Fatal(err)
		}
		files, err := source.List(context.Background(), name)
		if err != nil {
			t.Fatal(err)
		}
		parts, err := format.Open(context.Background(), &Set{Files: files, Options: Options{}})
		if err == nil {
			_, err = readAll(parts)
		}
		if err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("the error doesn't name the file: %v", err)
		}
	})
}

func FuzzIDX(f *testing.F)        { fuzz(f, &idx) }
func FuzzJSONL(f *testing.F)      { fuzz(f, &jsonl) }
func FuzzParquet(f *testing.F)    { fuzz(f, &parquets) }
func FuzzTokens(f *testing.F)     { fuzz(f, &tokens) }
func FuzzNPY(f *testing.F)        { fuzz(f, &npy) }
func FuzzNPZ(f *testing.F)        { fuzz(f, &npz) }
func FuzzArrow(f *testing.F)      { fuzz(f, &arrowIPC) }
func FuzzCSV(f *testing.F)        { fuzz(f, &csvs) }
func FuzzTFRecord(f *testing.F)   { fuzz(f, &tfrecords) }
func FuzzWebDataset(f *testing.F) { fuzz(f, &webdatasets) }

func TestMerge(t *testing.T) {
	number := func(typ batch.Type, shape ...int) Column {
		return Column{Column: batch.Column{Field: batch.Field{Name: "x", Type: typ, Shape: shape}}, Kind: ipcfile.Number}
	}
	for _, c := range []struct {
		a, b Column
		want string
	}{
		{number(batch.Int8), number(batch.Int64), "int64"},
		{number(batch.Uint8), number(batch.Int8), "int16"},
		{number(batch.Uint32), number(batch.Int16), "int64"},
		{number(batch.Uint64), number(batch.Int16), "float64"},
		{number(batch.Uint64), number(batch.Uint8), "uint64"},
		{number(batch.Int64), number(batch.Float32), "float64"},
		{number(batch.Float16), number(batch.Float32), "float32"},
		{number(batch.Int64, 3), number(batch.Int32, 3), "int64[3]"},
		{number(batch.Int64, 3), number(batch.Int64, 4), "int64[-1]"},
		{number(batch.Int64, 3, 2), number(batch.Int64, -1, 2), "int64[-1 2]"},
		{number(batch.Int64, 3, 2), number(batch.Int64, 3, 3), ""},
		{number(batch.Int64), number(batch.Int64, 1), ""},
		{number(batch.Int64), number(batch.Int64, -1), ""},
		{number(batch.Int64, -1, 2), number(batch.Int64, -1, 3), "json"},
		{number(batch.Int64, 0), number(batch.Float32, -1, 3), "float32[-1 3]"},
		{number(batch.Int64, 0), number(batch.Float32), ""},
		{Nulls("x", 3), number(batch.Int64, 1), "int64[1]"},
		{Nulls("x", 3), Nulls("x", 3), "null"},
		{Column{Column: number(batch.Uint8, -1).Column, Kind: ipcfile.Text}, number(batch.Uint8, -1), ""},
		{Column{Column: number(batch.Uint8, -1).Column, Kind: ipcfile.JSON}, number(batch.Uint8, 4), "json"},
	} {
		for _, pair := range [][2]Column{{c.a, c.b}, {c.b, c.a}} {
			to, err := Merge(pair[0], pair[1])
			if c.want == "" && err == nil || c.want != "" && (err != nil || to.String() != c.want) {
				t.Errorf("%v and %v: %v, %v, want %s", pair[0], pair[1], to, err, c.want)
			}
		}
	}
}

func TestMergeGuessed(t *testing.T) {
	column := func(kind ipcfile.Kind, typ batch.Type, shape ...int) Column {
		return Column{Column: batch.Column{Field: batch.Field{Name: "x", Type: typ, Shape: shape}}, Kind: kind}
	}
	text, image, number := column(ipcfile.Text, batch.Uint8, -1), column(ipcfile.Image, batch.Uint8, -1), column(ipcfile.Number, batch.Int64)
	for _, c := range []struct {
		a, b Column
		want string
	}{
		{number, text, "string"},
		{number, column(ipcfile.Bool, batch.Uint8), "string"},
		{number, column(ipcfile.Number, batch.Float64), "float64"},
		{number, column(ipcfile.Number, batch.Float32, -1), "float64[-1]"},
		{text, image, "binary"},
		{text, column(ipcfile.Bytes, batch.Uint8, -1), "binary"},
		{text, column(ipcfile.JSON, batch.Uint8, -1), "json"},
		{text, text, "string"},
	} {
		for _, pair := range [][2]Column{{c.a, c.b}, {c.b, c.a}} {
			if to, err := MergeGuessed(pair[0], pair[1]); err != nil || to.String() != c.want {
				t.Errorf("%v and %v: %v, %v, want %s", pair[0], pair[1], to, err, c.want)
			}
		}
	}
}

func TestRows(t *testing.T) {
	var blocks [][]Column
	rows := NewRows("file", func(c []Column) error { blocks = append(blocks, c); return nil })
	list := func(v ...int64) batch.Column { return batch.Ragged("", [][]int64{v}) }
	for _, row := range []map[string]any{
		{"a": int64(1), "c": "x"},
		{"b": 0.5, "a": int64(2)},
		{"a": 2.5, "d": list(1, 2)},
		{"b": nil, "d": list(3), "e": true},
	} {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			if v, ok := row[name]; ok {
				if err := rows.Set(name, v); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := rows.End(); err != nil {
			t.Fatal(err)
		}
	}
	if err := rows.Set("e", "text"); err == nil || !strings.Contains(err.Error(), `file: row 4: column "e" has the types bool and string`) {
		t.Errorf("a column with booleans takes text: %v", err)
	}
	if err := rows.Flush(); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range blocks[0] {
		if err := check(c, 4); err != nil {
			t.Error(err)
		}
		got = append(got, fmt.Sprintln(c.Name, c, c.Data, c.Offsets, c.Null))
	}
	a := batch.Values("", []float64{1, 2, 2.5, 0}).Data
	b := batch.Values("", []float64{0, 0.5, 0, 0}).Data
	d := batch.Values("", []int64{1, 2, 3}).Data
	want := []string{
		fmt.Sprintln("a float64", a, "[] [false false false true]"), "c string [120] [0 1 1 1 1] [false true true true]\n",
		fmt.Sprintln("b float64", b, "[] [true false true true]"), fmt.Sprintln("d int64[-1]", d, "[0 0 0 2 3] [true true false false]"),
		"e bool [0 0 0 1] [] [true true true false]\n",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, ""), strings.Join(want, ""))
	}
}

// Images that lie beside the directories of the classes belong to none.
func TestImagesWithoutClass(t *testing.T) {
	dir := t.TempDir()
	for name, from := range map[string]string{"a.png": "cat/b.png", "b/a.png": "dog/d.png"} {
		text, err := os.ReadFile("testdata/images/" + from)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	_, parts, err := open(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	columns, err := readAll(parts)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "metadata.jsonl"), []byte(`{"file_name":"a.png"}`+"\n"+`{"file_name":"../a.png"}`), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, _, err := open(dir, Options{}); err == nil || !strings.Contains(err.Error(), `metadata.jsonl: row 1: there is no image "../a.png" beside it`) {
		t.Errorf("the error is %v", err)
	}
	if label := columns[1]; !reflect.DeepEqual(label.Null, []bool{false, true}) || !reflect.DeepEqual(label.Classes, []string{"b"}) {
		t.Errorf("got %+v", label)
	}
}

func TestFind(t *testing.T) {
	for _, c := range []struct {
		files map[string]string // their names and texts
		want  string            // the format and the names of its files, or a part of the error
	}{
		{map[string]string{"README.md": "# Data", "dataset_infos.json": `{"a":1}`, "train.json": `{"a":1}`}, "jsonl train.json"},
		{map[string]string{"train.jsonl": `{"a":1}`, "tokenizer.json": `{"b":1}`}, "jsonl train.jsonl"},
		{map[string]string{"train.jsonl": `{"a":1}`, "meta.json": "{\n\"b\":1\n}"}, "jsonl train.jsonl"},
		{map[string]string{"b.jsonl": `{"a":1}`, "a.json": `[{"a":1}]`}, "jsonl a.json b.jsonl"},
		{map[string]string{"0.jpg": "<html>", "1.jpg": "\xff\xd8\xff"}, "images 0.jpg 1.jpg"},
		{map[string]string{"a.txt": `{"a":1}`}, "jsonl a.txt"},
		{map[string]string{"data": `[ {"a":1}]`}, "jsonl data"},
		{map[string]string{"a.txt": "a\tb\n1\t2"}, "csv a.txt"},
		{map[string]string{"a": "a;b\n1;2\n"}, "csv a"},
		{map[string]string{"a.jsonl": "\xff\xfe{\x00}\x00\n\x00"}, "jsonl a.jsonl"}, // UTF-16
		{map[string]string{"Thumbs.db": "\xd0\xcf", "desktop.ini": "[.ShellClassInfo]", "part-0": `{"a":1}`}, "jsonl part-0"},
		{map[string]string{"a.csv": "a\n1\n", "a.json": "{}", "b.csv": "a\n1\n"}, "csv a.csv b.csv"},
		{map[string]string{"README.md": "# Data", "train-00000-of-00002": "{\"a\":1}", "train-00001-of-00002": "{\"a\":1}"}, "jsonl train-00000-of-00002 train-00001-of-00002"},
		{map[string]string{"README.md": "# Data", "dataset_infos.json": "{}", "figure.png": "\x89PNG\r\n", "train-00000-of-00002.parquet": "PAR1", "train-00001-of-00002.parquet": "PAR1"}, "parquet train-00000-of-00002.parquet train-00001-of-00002.parquet"},
		{map[string]string{"a.jpg": "\xff\xd8\xff", "metadata.csv": "file_name\na.jpg\n"}, "images a.jpg metadata.csv"},
		{map[string]string{"metadata.csv": "a\n1\n"}, "csv metadata.csv"},
		{map[string]string{"a.txt": "Hello, world.\nBye, world.\n"}, ""},
		{map[string]string{"dataset_infos.json": `{"a":1}`, "README.md": "# Data"}, ""},
		{map[string]string{"pretty.json": "{\n\"a\": 1}"}, "jsonl pretty.json"},
		{map[string]string{"pretty.jsonl": "{\n\"a\": 1}"}, "jsonl pretty.jsonl"},
		{map[string]string{"a.jsonl": `{"a":1}`, "notes.txt": "Hello, world.\n"}, "jsonl a.jsonl"},
		{map[string]string{"README.md": "# Data", "figure.png": "\x89PNG\r\n", "a.jsonl": `{"a":1}`}, "jsonl a.jsonl"},
		{map[string]string{"README.md": "# Data", "figure.png": "\x89PNG\r\n", "a.json": `{"a":1}`}, "images figure.png"},
		{map[string]string{"a.jpg": "\xff\xd8\xff", "a.json": `{"a":1}`}, "images a.jpg"},
		{map[string]string{"empty.csv": "", "a.jsonl": `{"a":1}`}, "jsonl a.jsonl"},
		{map[string]string{"cache-1f.arrow": "ARROW1", "data.arrow": "ARROW1"}, "arrow data.arrow"},

		// Rows would be left out.
		{map[string]string{"a.jsonl": `{"a":1}`, "b.csv": "a\n1\n"}, "b.csv (csv) and DIR/a.jsonl (jsonl) can't be read together: name the files to read, as in 'DIR/*.jsonl'"},
		{map[string]string{"a.json": `[{"a":1}]`, "b.csv": "a\n1\n"}, "b.csv (csv) and DIR/a.json (jsonl) can't be read together"},
		{map[string]string{"a.parquet": "PAR1", "b.csv": "a\n1\n"}, "a.parquet (parquet) and DIR/b.csv (csv) can't be read together"},
		{map[string]string{"a.png": "\x89PNG\r\n", "b.npy": "\x93NUMPY"}, "b.npy (npy) and DIR/a.png (images) can't be read together"},
		{map[string]string{"a.png": "\x89PNG\r\n", "b.csv": "a\n1\n"}, "call it metadata.csv"},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		files, err := source.List(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		f, files, err := Find(t.Context(), files, len(files) == 1)
		if err == nil {
			got = f.Name
			for _, file := range files {
				got += " " + filepath.Base(file.Name)
			}
		} else if !errors.Is(err, ErrUnknown) {
			got = strings.ReplaceAll(err.Error(), dir, "DIR")
		}
		if got != c.want && (err == nil || c.want == "" || !strings.Contains(got, c.want)) {
			t.Errorf("%v: got %q, want %q", c.files, got, c.want)
		}
	}
}
