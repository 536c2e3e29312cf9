package csv

import (
	"context"
	stdcsv "encoding/csv"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

const sparkName = "part-00000-1f-c000.csv"

// writeLikeSpark returns the text that Spark 4.3 writes by default, for values without surrounding spaces.
func writeLikeSpark(table [][]string) string {
	escaper := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	var text strings.Builder
	for _, row := range table {
		row = slices.Clone(row)
		for i, value := range row {
			if strings.ContainsAny(value, ",\"\n") {
				row[i] = `"` + escaper.Replace(value) + `"`
			}
		}
		text.WriteString(strings.Join(row, ",") + "\n")
	}
	return text.String()
}

func writeLikeGo(table [][]string) string {
	var text strings.Builder
	stdcsv.NewWriter(&text).WriteAll(table) // cannot fail
	return text.String()
}

// randomTable returns a header and rows with one column of numbers and up to three columns of text.
func randomTable(seed uint64) [][]string {
	random := rand.New(rand.NewPCG(seed, 2))
	pieces := []string{`"`, `"`, `\`, `\`, ",", ";", "\n", "\r\n", " ", "a", "word", "é"}
	random.Shuffle(len(pieces), func(i, j int) { pieces[i], pieces[j] = pieces[j], pieces[i] })
	pieces = pieces[:2+random.IntN(len(pieces)-1)]
	names := []string{"text", "title", "note"}[:1+random.IntN(3)]
	idColumn, rarity := random.IntN(len(names)+1), []int{1, 3, 20}[random.IntN(3)]
	table := [][]string{slices.Insert(slices.Clone(names), idColumn, "id")}
	for id := range []int{1, 2, 5, 30}[random.IntN(4)] {
		var row []string
		for range names {
			value := ""
			for range 1 + random.IntN(6) {
				value += pieces[random.IntN(len(pieces))]
			}
			if value = strings.TrimSpace(value); value == "" || random.IntN(rarity) > 0 {
				value = "plain"
			}
			row = append(row, value)
		}
		table = append(table, slices.Insert(row, idColumn, strconv.Itoa(id)))
	}
	return table
}

// checkTable writes text to the named file, checks that it is read as table, and returns the warnings.
func checkTable(t *testing.T, name, text string, table [][]string, settings map[string]string) string {
	t.Helper()
	parttest.Write(t, "", name, text)
	parts, err := parttest.Open(Format, name, format.Options{CSV: settings})
	if err != nil {
		t.Fatal(err)
	}
	notes, warnings := collectWarnings()
	read := parts[0].Read
	parts[0].Read = func(_ context.Context, _ note.Sink, write func([]format.Column) error) error {
		return read(t.Context(), notes, write)
	}
	columns, err := parttest.ReadAll(parts)
	var want []string
	for i, column := range table[0] {
		var values []string
		for _, row := range table[1:] {
			if _, err := strconv.Atoi(row[i]); err == nil {
				values = append(values, row[i])
			} else {
				values = append(values, strconv.Quote(row[i]))
			}
		}
		want = append(want, fmt.Sprint(column, values))
	}
	if got := formatColumns(columns, 0); err != nil || got != strings.Join(want, " ") {
		t.Errorf("%.300q with %v:\ngot  %.300s (error: %v)\nwant %.300s", text, settings, got, err, strings.Join(want, " "))
	}
	return strings.Join(warnings(), "\n")
}

// TestRandomTablesRoundTrip checks that every table is read back exactly, and that only files named like Spark's and
// valid in both escape styles cause a warning, whose advice removes it.
func TestRandomTablesRoundTrip(t *testing.T) {
	dir := t.TempDir()
	plainFile, sparkFile := slashpath.Join(dir, "a.csv"), slashpath.Join(dir, sparkName)
	ambiguous := 0
	for seed := range long.Pick[uint64](t, 1000, 100) {
		table := randomTable(seed)
		standard, escaped := writeLikeGo(table), writeLikeSpark(table)
		if said := checkTable(t, plainFile, standard, table, nil); said != "" {
			t.Errorf("%q: unexpected warning: %s", standard, said)
		}
		_, standardErr := stdcsv.NewReader(strings.NewReader(escaped)).ReadAll()
		isAmbiguous := standardErr == nil && escaped != standard
		said := checkTable(t, sparkFile, escaped, table, nil)
		if isAmbiguous != strings.Contains(said, "escapechar") || !isAmbiguous && said != "" {
			t.Errorf("%q: the file is ambiguous: %v, but the warning is %q", escaped, isAmbiguous, said)
		}
		if isAmbiguous {
			ambiguous++
			said = checkTable(t, sparkFile, escaped, table, map[string]string{"escapechar": `\`})
		} else {
			said = checkTable(t, plainFile, escaped, table, nil)
		}
		if said != "" {
			t.Errorf("%q: unexpected warning: %s", escaped, said)
		}
	}
	if ambiguous == 0 {
		t.Error("no table is ambiguous, so the warning is not tested")
	}
}

// TestLateRowDecidesEscapes checks rows that reveal the style after the text that detection and type inference read.
func TestLateRowDecidesEscapes(t *testing.T) {
	lateValues := []string{`a 12" pipe`, "12\"\nlong", `ends with "`, "say \"a\"\nor \"b\", c"}
	for _, late := range long.Pick(t, lateValues, lateValues[:1]) {
		table := [][]string{{"id", "text"}, {"0", "two\nlines"}, {"1", `a\\b, c`}}
		table = append(table, slices.Repeat([][]string{{"2", strings.Repeat("a,\n", 300) + "a"}}, 1300)...)
		table = append(table, []string{"3", late}, []string{"4", "last"})
		for _, name := range []string{"a.csv", sparkName} {
			for _, text := range []string{writeLikeSpark(table), writeLikeGo(table)} {
				if said := checkTable(t, slashpath.Join(t.TempDir(), name), text, table, nil); said != "" {
					t.Errorf("%s with %q: unexpected warning: %s", name, late, said)
				}
			}
		}
	}
}

func TestEscapesInFirstRowOfHeaderlessSparkFile(t *testing.T) {
	for _, first := range []string{`"go", then; left`, "12\"\nlong", `a",b`, `a"|b`} {
		table := [][]string{{"f0", "f1"}, {"0", first}, {"1", "plain"}, {"2", "two\nlines"}}
		if said := checkTable(t, slashpath.Join(t.TempDir(), sparkName), writeLikeSpark(table[1:]), table, nil); said != "" {
			t.Errorf("%q: unexpected warning: %s", first, said)
		}
	}
}

// TestStandardQuotingInSparkFile checks files that Spark writes if its option escape is a quote.
func TestStandardQuotingInSparkFile(t *testing.T) {
	name := slashpath.Join(t.TempDir(), sparkName)
	for other, settings := range map[string]map[string]string{`C:\data, D:`: nil, `a "b"`: nil, `a, C:\`: nil, "plain": {"quoting": "minimal"}} {
		table := [][]string{{"id", "text"}, {"0", `a\\b, c`}, {"1", other}}
		if said := checkTable(t, name, writeLikeGo(table), table, settings); said != "" {
			t.Errorf("%q: unexpected warning: %s", other, said)
		}
	}
}

func TestMixedEscapeStylesAreReported(t *testing.T) {
	for _, last := range []string{`"a \"b\" c"`, `"a \"b\", c"`} {
		if _, said := readCSVText(t, "id,text\n0,\"a \"\"b\"\"\"\n1,"+last+"\n", ""); !strings.Contains(said, "escapechar") {
			t.Errorf("%s: the message does not name escapechar: %q", last, said)
		}
	}
}
