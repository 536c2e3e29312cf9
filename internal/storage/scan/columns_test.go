package scan_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// singleValueParquet returns the contents of a Parquet file with one row and one column, x, of type T. The value is
// given as JSON.
func singleValueParquet[T any](t *testing.T, value string) string {
	type row struct {
		X T `parquet:"x"`
	}
	return buildParquet[row](t, `{"x": `+value+`}`, 1)
}

// A stream infers its schema from the first file. Each case adds a second file with different columns or types, and
// checks the resulting values, warning or error.
func TestSchemaDiffersBetweenFiles(t *testing.T) {
	type options = storage.Options
	whole := options{Whole: true, Nulls: true}
	wholeX := options{Columns: []string{"x"}, Whole: true, Nulls: true}
	onlyX := options{Columns: []string{"x"}, Nulls: true}
	typed := func(name string) options { return options{Types: map[string]string{"x": name}, Nulls: true} }
	var keys []string
	for i := range 12_000 {
		keys = append(keys, fmt.Sprintf(`"k%d": 1`, i))
	}
	manyKeys := "{" + strings.Join(keys, ", ") + "}"
	for name, c := range map[string]struct {
		ending, first, later string
		opts                 options
		want                 string // expected values of x, or "" if an error is expected
		said                 string // substring of the expected error or warning
	}{
		"new column":             {"jsonl", `{"x": 1}`, `{"x": 2, "y": 3}`, options{}, "1 2", "is ignored"},
		"new whole column":       {"jsonl", `{"x": 1}`, `{"x": 2, "y": 3}`, whole, "1 2", "is ignored"},
		"new column, not read":   {"jsonl", `{"x": 1}`, `{"x": 2, "y": 3}`, onlyX, "1 2", ""},
		"new column of nulls":    {"jsonl", `{"x": 1}`, `{"x": 2, "y": null}`, whole, "1 2", ""},
		"rare key":               {"jsonl", `{"x": 1}`, `{"x": 2}` + "\n" + `{"x": 3, "y": 3}`, whole, "1 2 3", `"y" is ignored`},
		"declared key":           {"jsonl", `{"y": 1}`, `{"x": 2, "y": 3}`, typed("int64"), "null 2", ""},
		"declared object":        {"jsonl", `{"y": 1}`, `{"x": {"a":2}, "y": 3}`, typed("json"), `null {"a":2}`, ""},
		"declared list":          {"jsonl", `{"y": 1}`, `{"x": [1,2], "y": 3}`, typed("json"), "null [1,2]", ""},
		"lacking whole column":   {"jsonl", `{"x": 1, "y": 1}`, `{"y": 2}`, whole, "1 null", `b.jsonl is missing column "x"`},
		"another table":          {"jsonl", `{"x": 1, "id": 1}`, `{"id": 2, "score": 3}`, whole, "", "different tables"},
		"lacking column":         {"jsonl", `{"x": 1, "y": 1}`, `{"x": 2}`, options{}, "", "Options.Columns"},
		"lacking, not read":      {"jsonl", `{"x": 1, "y": 1}`, `{"x": 2}`, onlyX, "1 2", ""},
		"lacking and read":       {"jsonl", `{"x": 1, "y": 1}`, `{"y": 2}`, onlyX, "", "Options.Types"},
		"lacking, declared":      {"jsonl", `{"x": 1, "y": 1}`, `{"y": 2}`, typed("int64"), "1 null", ""},
		"lacking, filled":        {"jsonl", `{"x": 1, "y": 1}`, `{"y": 2}`, options{Fill: map[string]float64{"x": 0}, Whole: true}, "1 0", ""},
		"optional key":           {"jsonl", `{"x": 1}` + "\n{}", "{}\n{}", options{Nulls: true}, "1 null null null", ""},
		"other order":            {"jsonl", `{"x": 1, "y": 2}`, `{"y": 3, "x": 4}`, options{}, "1 4", ""},
		"fraction":               {"jsonl", `{"x": 1}`, `{"x": 2.5}`, options{}, "", "Options.Types"},
		"declared fraction":      {"jsonl", `{"x": 1}`, `{"x": 2.5}`, typed("float64"), "1 2.5", ""},
		"whole fraction":         {"jsonl", `{"x": 1}`, `{"x": 2.5}`, whole, "1 2.5", ""},
		"round fraction":         {"jsonl", `{"x": 1}`, `{"x": 2.0}`, options{}, "1 2", ""},
		"large integer":          {"jsonl", `{"x": 0.5}`, `{"x": 9007199254740993}`, options{}, "", `"x"`},
		"whole large integer":    {"jsonl", `{"x": 0.5}`, `{"x": 9007199254740993}`, whole, "0.5 9007199254740993", ""},
		"text":                   {"jsonl", `{"x": 1}`, `{"x": "a"}`, options{}, "", "shardfeed index"},
		"text, not read":         {"jsonl", `{"x": 1, "y": 1}`, `{"x": 2, "y": "a"}` + "\n" + `{"x": 3, "y": {}}`, onlyX, "1 2 3", ""},
		"whole mixture":          {"jsonl", `{"x": null}`, `{"x": 1}` + "\n" + `{"x": "a"}` + "\n" + `{"x": {"b": [true]}}`, whole, `null 1 a {"b":[true]}`, ""},
		"whole files differ":     {"jsonl", `{"x": [1, 2]}`, `{"x": "a"}`, whole, "[1,2] a", ""},
		"mixture in the head":    {"jsonl", `{"x": 1}` + "\n" + `{"x": "a"}`, `{"x": 2}`, options{}, `1 "a" 2`, ""},
		"a word among numbers":   {"jsonl", numberedLines(1, 3, `{"x": #}`) + `{"x": "n/a"}`, `{"x": 3}`, options{}, `1 2 "n/a" 3`, "to be read as JSON"},
		"whole metadata":         {"jsonl", `{"x": {"a": 1}}`, `{"x": {"b": "c"}}` + "\n" + `{"x": {}}`, whole, `{"a":1} {"b":"c"} {}`, ""},
		"lists":                  {"jsonl", `{"x": []}`, `{"x": [1, 2]}`, options{}, " 1,2", ""},
		"keys as data, not read": {"jsonl", `{"x": 1}`, `{"x": 2, ` + manyKeys[1:], onlyX, "1 2", ""},

		"csv: new column":      {"csv", "x,y\n1,a\n", "x,y,z\n2,b,c\n", options{}, "1 2", "is ignored"},
		"csv: other types":     {"csv", "x,y\n1,1\n", "y,z,x\nb,c,2\n", onlyX, "1 2", ""},
		"csv: text stays":      {"csv", "x,y\na,1\n", "x,y\n007,2\n", whole, "a 007", ""},
		"csv: whole word":      {"csv", "x,y\n1,1\n", "x,y\n02,2\nabc,3\n", whole, "", "Options.Types"},
		"csv: word":            {"csv", "x,y\n1,1\n", "x,y\n2,2\nabc,3\n", options{Whole: true, Columns: []string{"x"}, SkipBad: 9}, "", "Options.Types"},
		"csv: declared text":   {"csv", "x,y\n1,1\n", "x,y\nabc,3\n", typed("string"), "1 abc", ""},
		"csv: fraction":        {"csv", "x,y\n1,1\n", "x,y\n2,2\n2.5,3\n", options{}, "", "Options.Types"},
		"csv: whole fraction":  {"csv", "x,y\n1,1\n", "x,y\n2,2\n2.5,3\n4,4\n", whole, "1 2 2.5 4", ""},
		"csv: would round":     {"csv", "x,y\n1,1\n", "x,y\n9007199254740993,2\n2.5,3\n", wholeX, "", "Options.Types"},
		"csv: rounds later":    {"csv", "x,y\n1,1\n", "x,y\n2.5,3\n9007199254740993,2\n", wholeX, "", "Options.Types"},
		"csv: nulls first":     {"csv", "x,y\n,1\n", "x,y\n2,2\n", options{Nulls: true}, "null 2", ""},
		"csv: nulls then text": {"csv", "x,y\n,1\n", "x,y\nabc,2\n", wholeX, "", "Options.Types"},
		"csv: boolean":         {"csv", "x,y\n0.5,1\n", "x,y\n1.5,2\ntrue,3\n", wholeX, "", "Options.Types"},
		"csv: both marks":      {"csv", "x;y\n0.5;1\n", "x;y\n1.5;2\n2.5;2\n1,234;3\n", wholeX, "", "Options.Types"},
		"csv: thousands":       {"csv", "x;y\n5;1\n", "x;y\n1,234;3\n", wholeX, "", "thousands"},
		"csv: leading zeros":   {"csv", "x,y\n5,1\n", "x,y\n007,3\n", wholeX, "", "Options.Types"},

		"parquet: narrow":       {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[int64](t, `-128`), options{}, "1 -128", ""},
		"parquet: too wide":     {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[int64](t, `128`), options{}, "", "Options.Types"},
		"parquet: negative":     {"parquet", singleValueParquet[uint64](t, `1`), singleValueParquet[int64](t, `-1`), options{}, "", "Options.Types"},
		"parquet: rounded":      {"parquet", singleValueParquet[float32](t, `1`), singleValueParquet[float64](t, `0.1`), options{}, "", "Options.Types"},
		"parquet: declared":     {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[int64](t, `128`), typed("int64"), "1 128", ""},
		"parquet: whole":        {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[float64](t, `0.1`), whole, "1 0.1", ""},
		"parquet: named text":   {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[string](t, `"a"`), wholeX, "", `"x"`},
		"parquet: whole text":   {"parquet", singleValueParquet[int8](t, `1`), singleValueParquet[string](t, `"a"`), whole, "1 a", ""},
		"parquet: other column": {"parquet", singleValueParquet[int8](t, `1`), buildParquet[document](t, `{"id": 1}`, 9), whole, "", "different tables"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeFiles(t, "a."+c.ending, c.first, "b."+c.ending, c.later)
			if c.want == "" {
				checkErrorContains(t, openAndScan(t, dir, c.opts), "b."+c.ending, c.said)
				return
			}
			s, h := mustOpenStream(t, dir, c.opts)
			for _, rows := range []int{1, 100} {
				if got := strings.Join(columnStrings(t, s, c.opts.Whole, "x", rows), " "); got != c.want {
					t.Errorf("windows of %d rows have %q, want %q", rows, got, c.want)
				}
			}
			if c.said == "" && h.warnings != nil || c.said != "" && !h.contains(c.said) {
				t.Errorf("the warnings are %q, want %q", h.warnings, c.said)
			}
		})
	}
}

// The nested field m.x must stay readable when a later file has a row in which m is a string rather than an object.
// That row reads as null.
func TestNestedFieldOfMixedTypeColumn(t *testing.T) {
	dir := writeFiles(t, "a.jsonl", `{"m": {"x": 1}}`+"\n{}", "b.jsonl", `{"m": {"x": 2}}`+"\n"+`{"m": "none"}`)
	s, _ := mustOpenStream(t, dir, storage.Options{Columns: []string{"m.x"}, Nulls: true})
	if got := strings.Join(columnStrings(t, s, false, "m.x", 9), " "); got != "1 null 2 null" {
		t.Errorf("m.x = %q, want 1 null 2 null", got)
	}
}

// If JSON fields change type between the blocks used for schema inference, a stream must read them as raw JSON, as
// shards.Open does.
func TestMixedTypesDuringSchemaInference(t *testing.T) {
	text := `, "text": "` + longText + `"}`
	dir := writeFiles(t, "a.jsonl", numberedLines(0, 44, `{"x": #, "m": {"a": #}`+text)+numberedLines(0, 44, `{"x": "#", "m": #`+text)+numberedLines(0, 44, `{"x": #, "m": {"b": #}`+text))
	checkStreamMatchesTable(t, dir, storage.Options{}, 100)
}

func TestMixedTypeJSONInTarDoesNotBlockOtherColumns(t *testing.T) {
	dir := writeFiles(t, "a.tar", buildTar("0.txt", "a", "0.json", `{"a": 1}`, "1.txt", "b", "1.json", `{"a": "x"}`))
	checkStreamMatchesTable(t, dir, storage.Options{Columns: []string{"txt"}}, 1)
	checkStreamMatchesTable(t, dir, storage.Options{Whole: true}, 1)
}

func TestColumnErrorsSuggestFixes(t *testing.T) {
	dir := writeFiles(t, "a.jsonl", `{"x": 1, "y": 1}`+"\n"+`{"x": 2}`)
	checkErrorContains(t, openAndScan(t, dir, storage.Options{}), "Options.Fill", "Options.Columns")
	checkErrorContains(t, openAndScan(t, dir, storage.Options{Types: map[string]string{"z": "list"}}), `unknown type "list"`, "json")
}

// With OmitOddColumns, a column that is missing or has a different type in the second file is omitted only from that
// file's window, even if the scan starts in the middle of the file.
func TestOmitOddColumns(t *testing.T) {
	type other struct {
		X int64  `parquet:"x"`
		Y string `parquet:"y"`
	}
	type both struct {
		X int64 `parquet:"x"`
		Y int64 `parquet:"y"`
	}
	const first, text = `{"x": 1, "y": 1}`, `{"x": 2, "y": "a"}` + "\n" + `{"x": 3, "y": "b"}`
	for name, c := range map[string]struct{ ending, first, later string }{
		"json lacks":   {"jsonl", first, numberedLines(2, 4, `{"x": #}`)},
		"json text":    {"jsonl", first, text},
		"csv lacks":    {"csv", "x,y\n1,1\n", "x\n2\n3\n"},
		"csv text":     {"csv", "x,y\n1,1\n", "x,y\n2,a\n3,b\n"},
		"parquet text": {"parquet", buildParquet[both](t, first, 1), buildParquet[other](t, text, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := mustOpenStream(t, writeFiles(t, "a."+c.ending, c.first, "b."+c.ending, c.later), storage.Options{})
			s.OmitOddColumns()
			for i, columns := range []int{2, 1} {
				scanner := s.Scan(t.Context(), []string{s.Files()[i].Name}, i, storage.WindowLimit{})
				defer scanner.Close()
				w, err := scanner.Next()
				if err != nil {
					t.Fatal(err)
				}
				defer w.Close()
				if len(w.Columns()) != columns || w.Columns()[0].Name != "x" || w.Len() != 1 || (w.Omitted != nil) != (i == 1) {
					t.Fatalf("file %d has %d rows of %v, and omits %v", i, w.Len(), w.Columns(), w.Omitted)
				}
				if i == 1 {
					checkErrorContains(t, w.Omitted, "b."+c.ending, `"y"`)
				}
			}
		})
	}
}
