package tables_test

import (
	"archive/tar"
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// formatFirstRows opens the dataset in dir, and formats each column's name and first three values. messages contains
// the warnings, or the error if Open fails.
func formatFirstRows(t *testing.T, dir string, opts storage.Options) (got, messages string) {
	opts.Nulls, opts.Warn = true, func(message string) { messages += message }
	table, err := storage.Open(dir, opts)
	if err != nil {
		return "", err.Error()
	}
	defer table.Close()
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2}[:min(3, table.Len())]})
	if err != nil {
		t.Fatal(err)
	}
	for i, about := range table.Columns() {
		switch c := b.Layout.At(b.Slab, i); c.Type {
		case batch.Int64:
			got += fmt.Sprint(" ", c.Name, "=", batch.View[int64](c))
		case batch.Uint64:
			got += fmt.Sprint(" ", c.Name, "=uint", batch.View[uint64](c))
		case batch.Float64:
			got += fmt.Sprint(" ", c.Name, "=float", batch.View[float64](c))
		default:
			got += " " + c.Name + "=" + about.Kind
			for row := range c.Rows {
				got += "|" + string(c.Row(row).Data)
			}
		}
	}
	return got[1:], messages
}

// checkFirstRows checks that formatFirstRows returns want, with a warning or an error that contains wantMessage. The
// message must also appear with a warm cache. If wantMessage is empty, no message is expected.
func checkFirstRows(t *testing.T, dir string, opts storage.Options, want, wantMessage string) {
	t.Helper()
	opts.Cache = t.TempDir()
	for range 1 + min(len(wantMessage), 1) {
		if got, messages := formatFirstRows(t, dir, opts); got != want || !strings.Contains(messages, wantMessage) || wantMessage == "" && messages != "" {
			t.Errorf("got %.200s (%.300s), want %s (%s)", got, messages, want, wantMessage)
			return
		}
	}
}

// numberedRows returns n copies of row, with each # replaced by the index of the copy.
func numberedRows(n int, row string) (rows []string) {
	for i := range n {
		rows = append(rows, strings.ReplaceAll(row, "#", fmt.Sprint(i)))
	}
	return rows
}

// JSON columns get the expected types and values, whether the rows are in one file or in separate files.
func TestJSONTypeInference(t *testing.T) {
	for _, c := range storagetest.SubsampleUnlessLong(t, []struct{ rows, columns, want, say string }{
		{`{"a":"007"} {"a":52}`, "", `a=json|"007"|52`, ""},
		{`{"a":true} {"a":1} {"a":1.0}`, "", `a=json|true|1|1.0`, ""},
		{`{"a":{"b":1}} {"a":2}`, "", `a=json|{"b":1}|2`, ""},
		{`{"a":{"b":1}} {"a":2}`, "a.b", `a.b=[1 0]`, ""},
		{`{"a":{"b":1,"c":1}} {"a":{"b":[2],"c":2}}`, "", `a.b=json|1|[2] a.c=[1 2]`, ""},
		{`{"a":"x"} {"a":NaN}`, "", `a=json|"x"|NaN`, ""},
		{`{"a":[NaN]} {"a":[1,null]}`, "", `a=json|[NaN]|[1,null]`, ""},
		{`{"a":-9223372036854775808} {"a":9223372036854775807}`, "", `a=[-9223372036854775808 9223372036854775807]`, ""},
		{`{"a":1} {"a":18446744073709551615}`, "", `a=uint[1 18446744073709551615]`, ""},
		{`{"a":[1]} {"a":[]} {"a":[18446744073709551615]}`, "", `a=uint[1 18446744073709551615]`, ""},
		{`{"a":-1} {"a":18446744073709551615}`, "", `a=json|-1|18446744073709551615`, ""},
		{`{"a":1} {"a":18446744073709551617}`, "", `a=json|1|18446744073709551617`, ""},
		{`{"a":9007199254740993} {"a":0.5}`, "", `a=json|9007199254740993|0.5`, ""},
		{`{"a":[0.5]} {"a":[9007199254740993]}`, "", `a=json|[0.5]|[9007199254740993]`, ""},
		{`{"a":100000000000000000000} {"a":0.5}`, "", `a=float[1e+20 0.5]`, ""},
		{`{"a":1e999} {"a":-Infinity}`, "", `a=float[+Inf -Inf]`, "read as infinity"},
		{`{"a":"x\ud83d"} {"a":"y"}`, "", "a=string|x\ufffd|y", "lone surrogate"},
		{`{"a":1,"a":2} {"a":3,"\u0061":null}`, "", `a=[2 0]`, "duplicate key"},
		{`{"a.b":1,"a":{"b":2}} {"a.b":3}`, "", `a.b=[1 3] a=json|{"b":2}|`, ""},
		{`{"":1} {"":2}`, "", `Unnamed=[1 2]`, ""},
		{`{"a":null} {"b":1,"a":2}`, "", `a=[0 2] b=[0 1]`, ""},
		{`{"a":null} {"a":null}`, "", `a=float[0 0]`, ""},
		{`{"a":1,"b":null} {"a":2}`, "b", `b=float[0 0]`, ""},
		{`{"a":1} {"a":2}`, "typo", "", `"a"`},
		{"{\"a\":1} {\"a\":2,\"b\":\"\xff\"}", "a", `a=[1 2]`, ""},
		{`{"a":1} {"a":2,"b":` + strings.Repeat("[", 2000) + strings.Repeat("]", 2000) + "}", "a", `a=[1 2]`, ""},
	}) {
		rows, opts := strings.Fields(c.rows), storage.Options{Columns: strings.Fields(c.columns)}
		checkFirstRows(t, storagetest.WriteTextFiles(t, ".jsonl", strings.Join(rows, "\n  ")), opts, c.want, c.say)
		checkFirstRows(t, storagetest.WriteTextFiles(t, ".jsonl", rows...), opts, c.want, c.say)
	}
}

func TestJSONObjectsUsedAsMapsAreNotFlattened(t *testing.T) {
	rows := numberedRows(storagetest.LongOrQuick(t, 20_000, 4000), `{"id":#,"s":{"u#":1}}`+"\n")
	const want = `id=[0 1 2] s=json|{"u0":1}|{"u1":1}|{"u2":1}`
	dir := storagetest.WriteTextFiles(t, ".jsonl", strings.Join(rows, ""))
	checkFirstRows(t, dir, storage.Options{}, want, "")
	checkFirstRows(t, dir, storage.Options{Columns: []string{"s.u1"}}, "s.u1=[0 1 0]", "")
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".jsonl", strings.Join(rows[:60], ""), strings.Join(rows[60:120], "")), storage.Options{}, want, "")

	dir = storagetest.WriteTextFiles(t, ".jsonl", strings.Join(numberedRows(11_000, `{"id":#,"u#":1}`), "\n"))
	checkFirstRows(t, dir, storage.Options{}, "", "exceeds the column limit")
	checkFirstRows(t, dir, storage.Options{Columns: []string{"id"}}, "id=[0 1 2]", "")

	wide := `{"s":{` + strings.Join(numberedRows(1500, `"u#":#`), ",") + "}}\n"
	got, _ := formatFirstRows(t, storagetest.WriteTextFiles(t, ".jsonl", wide+wide+`{"s":{"new":1}}`), storage.Options{Cache: t.TempDir()})
	if !strings.HasSuffix(got, "s.u1499=[1499 1499 0] s.new=[0 0 1]") {
		t.Errorf("a wide object lost its columns: %.100s", got)
	}
}

// JSON rows with 2000 columns are decoded a few at a time, and the cache merges these small blocks. Every row must
// still be read back correctly.
func TestJSONWideRows(t *testing.T) {
	row := "{" + strings.ReplaceAll(strings.Join(numberedRows(1000, `"n#":?,"s#":"row number ?"`), ","), "?", "#") + "}"
	table, err := storage.Open(storagetest.WriteTextFiles(t, ".jsonl", strings.Join(numberedRows(storagetest.LongOrQuick(t, 150, 50), row), "\n")), storage.Options{Cache: t.TempDir(), Columns: []string{"n999", "s999"}})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	for i := range storagetest.LongOrQuick(t, 150, 50) {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{i}})
		if err != nil {
			t.Fatal(err)
		}
		if n, s := batch.View[int64](b.Column("n999"))[0], string(b.Column("s999").Data); n != int64(i) || s != fmt.Sprint("row number ", i) {
			t.Fatalf("row %d has %d and %q", i, n, s)
		}
	}
}

func TestJSONFilesInTarAreParsedIntoColumns(t *testing.T) {
	var file bytes.Buffer
	w := tar.NewWriter(&file)
	for i, text := range []string{`{"a":1,"b":1}`, `{"a":"x","b":2}`} {
		w.WriteHeader(&tar.Header{Name: fmt.Sprint(i, ".json"), Size: int64(len(text))})
		w.Write([]byte(text))
	}
	w.Close()
	dir := storagetest.WriteTextFiles(t, ".tar", file.String())
	if v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { t.Error(p) }); err != nil || v.Rows != 2 {
		t.Errorf("verified %+v, %v", v, err)
	}
	checkFirstRows(t, dir, storage.Options{}, `__key__=string|0|1 json.a=json|1|"x" json.b=[1 2]`, "")
}

// A JSON file may store its table by row, by column or under a key. Open detects the layout, or takes it from
// Options.Orient and Options.Field.
func TestJSONTableLayouts(t *testing.T) {
	const rows, want = `[{"a":1,"b":"x"},{"a":2,"b":"y"}]`, "a=[1 2] b=string|x|y"
	for _, c := range []struct{ text, field, orient, want, say string }{
		{`{"a":{"0":1,"7":2},"b":{"0":"x","7":"y"}}`, "", "", want, ""},
		{`{"0":{"a":1,"b":"x"},"7":{"a":2,"b":"y"}}`, "", "", want, `keys such as "7" are discarded`},
		{`{"0":{"a":1,"b":"x"},"7":{"a":2,"b":"y"}}`, "", "index", want, ""},
		{`{"0":{"a":1,"b":"x"},"1":{"a":2,"b":"y"}}`, "", "", want, ""},
		{`{"data":[[1,"x"],[2,"y"]],"columns":["a","b"]}`, "", "", want, ""},
		{`{"columns":["a","b"],"data":[[1]]}`, "", "", "", "1 values, but there are 2 columns"},
		{`[[1,"x"],[2,"y"]]`, "", "", "0=[1 2] 1=string|x|y", ""},
		{`["x","y"]`, "", "", "text=string|x|y", ""},
		{`{"a":[1,2],"b":["x","y"]}`, "", "columns", want, ""},
		{`{"a":[1,2],"b":["x"]}`, "", "columns", "", "differs from the first column"},
		{`{"p":{"a":1},"q":{"a":2}}`, "", "", "", "Options.Orient"},
		{`{"p":{"a":1},"q":{"a":2}}`, "", "index", "a=[1 2] __key__=string|p|q", ""},
		{"{\"version\": 1,\n\"data\": " + rows + "}", "", "", want, ""},
		{`{"data":` + rows + `,"by":"me"}`, "", "", want, `ignoring keys ["by"]`},
		{`{"data":` + rows + `}`, "", "row", "data=json|" + rows, ""},
		{`{"data":` + rows, "", "", "", "truncated"},
		{`{"train":` + rows + `,"test":[{}]}`, "", "", "", "Options.Field"},
		{`{"x":{"test":[{}],"train":` + rows + `}}`, "x.train", "", want, ""},
		{`{"train":` + rows + `}`, "test", "", "", `key "test" not found (available keys: ["train"]`},
		{`{"data":[` + strings.Join(numberedRows(50_000, `{"a":#}`), ",") + `]}`, "", "", "a=[0 1 2]", ""},
		{"// note\n" + rows, "", "", "", "line 1: invalid JSON"},
		{rows, "", "sideways", "", "invalid Options.Orient"},
	} {
		checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", c.text), storage.Options{Field: c.field, Orient: c.orient}, c.want, c.say)
	}
	chat := `{"messages":[{"a":1}]}`
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".jsonl", chat), storage.Options{}, `messages=json|[{"a":1}]`, "")
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", chat, chat), storage.Options{}, `messages=json|[{"a":1}]|[{"a":1}]`, "")
}

func TestStringInNumericJSONColumnCausesWarning(t *testing.T) {
	numbers := strings.Repeat(`{"id":1,"x":1.5}`+"\n", 20)
	stray := `{"id":1,"x":"n/a"}` + "\n"
	dir := storagetest.WriteTextFiles(t, ".jsonl", numbers, numbers+stray+stray, stray)
	want := `column "x": value "n/a" in line 21 of ` + slashpath.Join(dir, "001.jsonl")
	storagetest.CheckWarning(t, dir, storage.Options{}, 43, want)
	storagetest.CheckWarning(t, dir, storage.Options{Whole: true}, 43, want)
	storagetest.CheckWarning(t, dir, storage.Options{Columns: []string{"id"}}, 43, "")
	for text, want := range map[string]string{
		`[{"a":{"b":1}},{"a":{"b":2}},` + "\n" + `{"a":{"b":"?"}}]`: `column "a.b": value "?" in line 2 `,
		`[{"a":[1,2]},{"a":[3]},{"a":"-"}]`:                         `column "a": value "-" in line 1 `,
		`[{"a":[1,2]},{"a":[3]},{"a":[4,"N/A"]}]`:                   `column "a": string "N/A" in a list of numbers`,
		`[{"a":"3"},{"a":1},{"a":2}]`:                               `column "a": value "3" in line 1 `,
		`[{"a":"one"},{"a":"two"},{"a":3}]`:                         "",
		`[{"a":[]},{"a":[]},{"a":["x"]}]`:                           "",
		`[{"a":1},{"a":2},{"a":{"b":"x"}}]`:                         "",
	} {
		storagetest.CheckWarning(t, storagetest.WriteTextFiles(t, ".json", text), storage.Options{}, 3, want)
	}
}

func TestDroppedEmptyJSONObjectsCauseWarning(t *testing.T) {
	for _, c := range []struct{ rows, columns, want, say string }{
		{`{"n":1,"a":{"b":1}} {"n":2,"a":{}}`, "", `n=[1 2] a.b=[1 0]`, `key "a": an empty object`},
		{`{"n":1,"a":{"move":{}}} {"n":2}`, "", `n=[1 2]`, `key "a.move": an empty object`},
		{`{"n":1,"a":{}} {"n":2}`, "n", `n=[1 2]`, ""},
		{`{"a":{}} {"a":2}`, "", `a=json|{}|2`, ""},
		{`{"a":[{}]} {"a":[{"b":{}}]}`, "", `a=json|[{}]|[{"b":{}}]`, ""},
	} {
		dir := storagetest.WriteTextFiles(t, ".jsonl", strings.ReplaceAll(c.rows, " ", "\n"))
		checkFirstRows(t, dir, storage.Options{Columns: strings.Fields(c.columns)}, c.want, c.say)
	}
}
