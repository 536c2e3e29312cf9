package csv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// csvCases lists CSV inputs and reader settings, each with the expected columns and a substring of the expected
// warning or error.
var csvCases = []struct{ text, settings, want, said string }{
	// Numbers.
	{"id;mass\r\n1;12,5\r\n2;-0,25\r\n", "", `id[1 2] mass[12.5 -0.25]`, ""},
	{"a;b\n1,200;1\n", "", "", `line 2: column "a": value "1,200" may be a fraction`},
	{"a;b\n1,200;0,5\n", "", `a[1.2] b[0.5]`, ""},
	{"a;b\n1.200;0,5\n", "", "", `thousands="."`},
	{"a;b\n1.200;1.000,5\n", "thousands=.", `a[1200] b[1000.5]`, ""},
	{"a;b\n1.5;1\n2,5;1\n", "", `a["1.5" "2,5"] b[1 1]`, "periods and commas"},
	{"a\tb\n8,20\t1\n", "", `a[8.2] b[1]`, "decimal commas between tabs"},
	{"a\tb\n3,1\t1\n3,10\t1\n12,20\t1\n", "", `a["3,1" "3,10" "12,20"] b[1 1 1]`, `decimal=","`},
	{"a\tb\n3\t0,5\n3,10\t1\n", "", `a["3" "3,10"] b["0,5" "1"]`, `decimal=","`},
	{"a\tb\n3,1\t1\n3,10\t1\n", "decimal=,", `a[3.1 3.1] b[1 1]`, ""},
	{"a\tb\n12,0\t1,50\n3,25\t2,75\n", "", `a[12 3.25] b[1.5 2.75]`, "decimal commas between tabs"},
	{"labels\tb\n8,20\t1\n", "", `labels["8,20"] b[1]`, `decimal=","`},
	{"a\tb\n8,20\t0.5\n", "", `a["8,20"] b[0.5]`, `decimal=","`},
	{"a\tb\n1,200\t1.200\n", "", `a["1,200"] b[1.2]`, `thousands=","`},
	{"a\tb\n8,20\t1\n", "decimal=,", `a[8.2] b[1]`, ""},
	{"a\n5\n\"1,234\"\n", "", `a["5" "1,234"]`, `line 3: column "a": value "1,234" causes the column to be read as text; if the value contains a thousands separator`},
	{"a,b\n\"1,234\",\"1,2\"\n1,x\n", "thousands=,", `a[1234 1] b["1,2" "x"]`, ""},
	{"a\n(5)\n", "", `a["(5)"]`, "leading minus sign"},
	{"a\n-9223372036854775808\nNA\n9223372036854775807", "", `a[-9223372036854775808 null 9223372036854775807]`, ""},
	{"a\n0\nNA\n18446744073709551615", "", `a[0 null 18446744073709551615]`, ""},
	{"a\n18446744073709551616", "", `a["18446744073709551616"]`, "exactly"},
	{"a\n-1\n9223372036854775808", "", `a["-1" "9223372036854775808"]`, "exactly"},
	{"a\n0.5\n9007199254740993", "", `a["0.5" "9007199254740993"]`, "line 3"},
	{"a\n0.5\n9007199254740994", "", `a[0.5 9.007199254740994e+15]`, ""},
	{"a,b\n1e999,1e-999", "", `a["1e999"] b["1e-999"]`, "exactly"},
	{"a\n5e-324\n-inf\nNAN\n0e-999", "", `a[5e-324 -Inf null 0]`, ""},
	{"zip\n12\n007", "", `zip["12" "007"]`, "zero-padded IDs"},
	{"id\n07\n7\n123", "", `id["07" "7" "123"]`, "zero-padded IDs"},
	{"month,offset,x\n01,-005,01\n12,+0100,100.5", "", `month[1 12] offset[-5 100] x[1 100.5]`, ""},
	{"a,b\nNA,\"\"\nDE,\nNone,x", "", `a["NA" "DE" "None"] b["" null "x"]`, ""},
	{"\"a\",\"b\"\n1,\"\"\n2,\"x\"", "", `a[1 2] b["" "x"]`, ""},
	{"a\n1\n?\n2", "", `a["1" "?" "2"]`, "na_values"},
	{"a,b\n1,-\n?,x", "na_values=['?','-']", `a[1 null] b[null "x"]`, ""},
	{"id,city\n1,Oslo\n2,\\N\n\\N,Bern", `na_values=['\\N']`, `id[1 2 null] city["Oslo" null "Bern"]`, ""},
	{"a\nnone\n\"none,skipped\"", "na_values=['none,skipped']", `a["none" null]`, ""},
	{"a,b\n1.5,x\n-999.0,-999.0\n-9.99e2,-9.99e2", "na_values=-999", `a[1.5 null null] b["x" null "-9.99e2"]`, ""},
	{"a,b\n1,x\n-999,-999", "na_values=['-999.0']", `a[1 null] b["x" null]`, ""},
	{"a;b\n1,5;true\n-99,90;false", "na_values=[-99.9,0,1]", `a[1.5 null] b[1 0]`, ""},
	{"a\n9007199254740993\n9007199254740992", "na_values=9007199254740992", `a[9007199254740993 null]`, ""},
	{"age\n-1", "na_values={'age':[-1]}", "", "cannot be set by column"},

	// Titles, headers and footers.
	{"Harvest 2025,,\n,,\nid,mass,kind\n1,2.5,oat\n,,\n", "", `id[1] mass[2.5] kind["oat"]`, "reading the table from line 3"},
	{"Harvest,\n,\na,b\n", "header=0 skip_blank_lines=false", `Harvest[null "a"] f1[null "b"]`, ""},
	{"Oats, by field\n\na;b\n1;2,5\n", "", `a[1] b[2.5]`, "skiprows=2"},
	{"# made: today, at noon\n# by: hand\na,b\n1,2\n", "", `a[1] b[2]`, "skiprows=2"},
	{"site,north\nyear,2025\na,b,c\n1,2,3\n", "", `a[1] b[2] c[3]`, "skiprows=2"},
	{"Oats\nfield,2019,2020\nx,2,3\n", "", `field["x"] 2019[2] 2020[3]`, "skiprows=1"},
	{"Size,,Mass,\na,b,c,d\n1,2,3,4\n", "", `a[1] b[2] c[3] d[4]`, "skiprows=1"},
	{"Pairs\nq,a\nx,y\n", "", "", "if the first line is a title"},
	{"Pairs\nq,a\nx,y\n", "skiprows=1", `q["x"] a["y"]`, ""},
	{"Pairs\n\nq,a\nx,y\n", "header=1", `q["x"] a["y"]`, ""},
	{"tags\na|b|c\nd|e|f\n", "", `tags["a|b|c" "d|e|f"]`, ""},
	{"#tag\n#a\nb|c\n", "", `#tag["#a" "b|c"]`, ""},
	{"a,\nx,True\ny,\n", "", `a["x" "y"] f1[1 null]`, ""},
	{"#,name\n1,x\n", "", `#[1] name["x"]`, ""},
	{"\"sep=;\"\na;b\n1;2\n", "", `a[1] b[2]`, ""},
	{"a,b\nkg,m\n1,2\n", "", "", "skiprows=[1]"},
	{"a,b\nkg,m\n1,2\n", "skiprows=[1]", `a[1] b[2]`, ""},
	{"a,b\nx,2\nTotal,2\n", "", "", "line 3: the last row"},
	{"a,b\n1,2\nTotal,2\n\n", "skipfooter=1", `a[1] b[2]`, ""},
	{"\"a\",\"b\"\n\"\",\"\"\n\"1\",\"2\"", "", `a[1] b[2]`, "only separators"},
	{"a\n1\n\n2\n", "skip_blank_lines=false", `a[1 null 2]`, ""},
	{"5.1,x\n4.9,y\n", "", "", "header=none"},
	{"5.1,x\n4.9,y\n", "header=None", `f0[5.1 4.9] f1["x" "y"]`, ""},
	{"1.5,nan\n2,3\n", "", `f0[1.5 2] f1[null 3]`, ""},
	{"# x y\n1e+00 2.5e+00\n", "", `x[1] y[2.5]`, ""},

	// Spaces, quotes and encodings.
	{"a, b, c\n1, x, \"y, z\"\n", "", `a[1] b["x"] c["y, z"]`, ""},
	{"a ,b \n1, x \n", "", `a[1] b[" x "]`, ""},
	{"a  | b\nxy | z\n", "", `a["xy"] b["z"]`, ""},
	{"a, b\n1, x\n", "skipinitialspace=false", `a[1]  b[" x"]`, ""},
	{"n\tt\n1\t\"Come\n2\tno\n3\tall\"\n", "", `n[1 2 3] t["\"Come" "no" "all\""]`, "quoting=none"},
	{"n\tt\n1\t\"Come\n3\tall\"\n", "quoting=0", `n[1] t["Come\n3\tall"]`, ""},
	{"n\tt\n1\t\"Oh\"\n2\t\"Hi\" he said\n3\t\"", "", `n[1 2 3] t["\"Oh\"" "\"Hi\" he said" "\""]`, "quoting=none"},
	{"n\tt\n1\t\"a\nb\tc\"\n", "", `n[1] t["a\nb\tc"]`, ""},
	{"n,t\n1,\"Hi\" he said\n", "", `n[1] t["\"Hi\" he said"]`, ""},
	{"n,t\n1,\"a\n2,\"b\n", "", "", "a quoted field continues"},
	{"t,n\n" + `"a \"b\", c",1`, "", `t["a \"b\", c"] n[1]`, ""},
	{"t,n\n" + `"C:\",1`, "", `t["C:\\"] n[1]`, ""},
	{"\xe4\n1\n", "", "", "encoding=cp1252"},
	{"\xe4\n\xf6\n", "encoding=latin-1", `ä["ö"]`, ""},
	{"a\n\xff\n", "encoding=shift_jis", "", "line 2: the text is not valid shift_jis"},
	{"a\x00\n\x001\x00", "", "", "utf-16le"},
	{"a\x00\n\x001\x00", "encoding=utf-16-le", "a[1]", ""},
	{"a\n1", "skip=1", "", "valid settings are sep, header"},
	{"a\n1", "skiprows=-1", "", "must be a non-negative integer"},
}

// readCSVText reads text as a CSV file with the given space-separated key=value settings. It returns the columns and
// any warnings, or nil and the error message.
func readCSVText(t *testing.T, text, settings string) ([]format.Column, string) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
	files, err := source.List(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	set := &format.Set{Files: files, Options: format.Options{CSV: map[string]string{}}}
	for _, setting := range strings.Fields(settings) {
		key, value, _ := strings.Cut(setting, "=")
		set.CSV[key] = value
	}
	notes, warnings := collectWarnings()
	parts, err := Format.Open(t.Context(), notes, set)
	if err != nil {
		return nil, err.Error()
	}
	read := parts[0].Read
	parts[0].Read = func(_ context.Context, _ note.Sink, write func([]format.Column) error) error {
		return read(t.Context(), notes, func(columns []format.Column) error {
			if i := slices.IndexFunc(columns, func(c format.Column) bool { return c.Fault != "" }); i >= 0 {
				return errors.New(columns[i].Fault)
			}
			return write(columns)
		})
	}
	columns, err := parttest.ReadAll(parts)
	if errors.Is(err, format.ErrType) {
		t.Errorf("no type fits: %v", err)
	}
	if err != nil {
		return nil, err.Error()
	}
	return columns, strings.Join(warnings(), "\n")
}

// formatColumns formats the name and values of each column, starting at firstRow, as in "a[1 2] b[3 null]".
func formatColumns(columns []format.Column, firstRow int) string {
	var all []string
	for _, c := range columns {
		var values []any
		for i := firstRow; i < c.Rows; i++ {
			switch {
			case c.Null != nil && c.Null[i]:
				values = append(values, "null")
			case c.Ragged():
				values = append(values, strconv.Quote(string(c.Row(i).Data)))
			case c.Type == batch.Int64:
				values = append(values, batch.Append[int64](nil, c.Row(i))[0])
			case c.Type == batch.Uint64:
				values = append(values, batch.Append[uint64](nil, c.Row(i))[0])
			default:
				values = append(values, batch.Append[float64](nil, c.Row(i))[0])
			}
		}
		all = append(all, fmt.Sprint(c.Name, values))
	}
	return strings.Join(all, " ")
}

func TestCSVValuesAndWarnings(t *testing.T) {
	for _, c := range csvCases {
		columns, said := readCSVText(t, c.text, c.settings)
		if got := formatColumns(columns, 0); got != c.want || !strings.Contains(said, c.said) || c.said == "" && said != "" {
			t.Errorf("%q %s:\ngot  %s (%s)\nwant %s (%s)", c.text, c.settings, got, said, c.want, c.said)
		}
	}
}

// TestCSVInferenceUsesAllRows checks that rows after the first MiB still affect the inferred types, the quoting style
// and the warnings.
func TestCSVInferenceUsesAllRows(t *testing.T) {
	const rows = 1100
	head := "n\tx\tt\n" + strings.Repeat("1\t0.5\t"+strings.Repeat("a", 1000)+"\n", rows)
	for _, c := range []struct{ tail, want, said string }{
		{"18446744073709551615\t9007199254740993\ta", `n[18446744073709551615] x["9007199254740993"] t["a"]`, "exactly"},
		{"007\t007\ta", `n["007"] x["007"] t["a"]`, "zero-padded IDs"},
		{"07\t1\ta", `n[7] x[1] t["a"]`, ""},
		{"07\t1\ta\n123\t1\ta", `n["07" "123"] x[1 1] t["a" "a"]`, "zero-padded IDs"},
		{"1\t1\t\"a\n2\t2\tb\"", `n[1 2] x[1 2] t["\"a" "b\""]`, "quoting=none"},
		{"1\t1\t\"a\n2\t2\tb", `n[1 2] x[1 2] t["\"a" "b"]`, "quoting=none"},
		{"1\t1\t" + `"a\"b"`, `n[1] x[1] t["a\"b"]`, ""},
	} {
		columns, said := readCSVText(t, head+c.tail, "")
		if got := formatColumns(columns, rows); got != c.want || !strings.Contains(said, c.said) {
			t.Errorf("%q: got %s (%s), want %s (%s)", c.tail, got, said, c.want, c.said)
		}
	}
}

func TestLateRowDecidesNotationOfNumbers(t *testing.T) {
	const rows = 1100
	for _, c := range []struct{ first, last, want string }{{"1,200", "0,5", "n[0.5]"}, {"07", "123", `n["123"]`}} {
		text := "n;t\n" + strings.Repeat(c.first+";"+strings.Repeat("a", 1000)+"\n", rows) + c.last + ";a\n"
		if columns, said := readCSVText(t, text, ""); formatColumns(columns, rows) != c.want+` t["a"]` {
			t.Errorf("%+v: got %s (%s)", c, formatColumns(columns, rows), said)
		}
	}
}

func TestCSVWithManyColumns(t *testing.T) {
	columns, said := readCSVText(t, strings.Repeat("name;", 20_000)+"y\n"+strings.Repeat("1;", 20_000)+"2\n", "")
	if len(columns) != 20_001 || columns[19_999].Name != "name.19999" {
		t.Errorf("%d columns: %s", len(columns), said)
	}
	if _, said := readCSVText(t, strings.Repeat("a,", maxFields)+"a", "sep=, header=0"); !strings.Contains(said, "more than 262144 columns") {
		t.Errorf("too many columns: %s", said)
	}
}

func FuzzCSVLayouts(f *testing.F) {
	for _, c := range csvCases {
		f.Add(c.text, c.settings)
	}
	f.Fuzz(func(t *testing.T, text, settings string) { readCSVText(t, text, settings) })
}

// FuzzCSVNumbers checks that the fast number parser agrees with parseSlow and with strconv.
func FuzzCSVNumbers(f *testing.F) {
	for _, text := range strings.Fields("0 -0 - . 007 -1.5 2,25 .5 5. 1e999 +3 0.30000000000000004 9007199254740993 -9223372036854775808 18446744073709551616") {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		all := func(t traits, i uint64, f float64) []uint64 { return []uint64{uint64(t), i, math.Float64bits(f)} }
		var n notation
		facts, integer, float := n.parse([]byte(text))
		if fast, slow := all(facts, integer, float), all(n.parseSlow([]byte(text))); !slices.Equal(fast, slow) {
			t.Errorf("%q: %v, want %v", text, fast, slow)
		}
		if want, err := strconv.ParseInt(text, 10, 64); err == nil && (facts.fieldType() != typeInt || int64(integer) != want) {
			t.Errorf("%q is the integer %d", text, integer)
		}
		if want, err := strconv.ParseFloat(text, 64); err == nil && facts&hasNumber != 0 && float != want {
			t.Errorf("%q is %v", text, float)
		}
	})
}

// collectWarnings returns a sink, and a function that returns the stored text of the notes that it has received.
func collectWarnings() (note.Sink, func() []string) {
	notes, collected := note.Discard.Collect()
	return notes, func() (texts []string) {
		for _, n := range collected() {
			texts = append(texts, n.String())
		}
		return texts
	}
}
