package csv

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestCSVLateTextValueChangesColumnType checks that a column is read as strings if its first non-numeric value comes
// after 300,000 numbers. Earlier values such as "007" must keep their original spelling.
func TestCSVLateTextValueChangesColumnType(t *testing.T) {
	text := "zip,n\n007,1\n" + strings.Repeat("12,2\n", 300_000) + "K1A,2.5\n"
	columns, err := parttest.ReadText(t, Format, "a.csv", text)
	if err != nil {
		t.Fatal(err)
	}
	if got := []string{columns[0].String(), columns[1].String()}; !reflect.DeepEqual(got, []string{"string", "float64"}) {
		t.Errorf("the types are %v", got)
	}
	if want := "007" + strings.Repeat("12", 300_000) + "K1A"; string(columns[0].Data) != want {
		t.Errorf("the text has changed: %.20s", columns[0].Data)
	}
}

func TestCSVSchemaInference(t *testing.T) {
	for _, c := range []struct {
		text string
		want string // column names and types, or a substring of the error
	}{
		{"a,b\n1,x\n", "a int64 b string"},
		{"5.1,3\n4.9,4\n", "f0 float64 f1 int64"},
		{"5.1,x\n4.9,y\n", "set header=none"},
		{"\ufeffa;b\n1;0x10\n", "a int64 b string"},
		{"sep=|\r\na,b|c\r\n1,2|3\r\n", "a,b string c int64"},
		{"a,b\r1, TRUE\r", "a int64 b bool"},
		{"\xff\xfea\x00\t\x00b\x00\r\x00\n\x001\x00\t\x00\xe4\x00\r\x00\n\x00", "a int64 b string"},
		{"0,1,2\n5,x,7\n", "0 int64 1 string 2 int64"},
		{"2019,2020\n5,6\n", "2019 int64 2020 int64"},
		{"0\n5.5\n", "0 float64"},
		{"7,7,8\n5,6,7\n", "f0 int64 f1 int64 f2 int64"},
		{"city, state\tpop\nParis, FR\t5\n", "city, state string pop int64"},
		{"Preis, EUR;Menge\n2,5;3\n", "Preis, EUR float64 Menge int64"},
		{"a,b,\n1,x,\n  \n2,y,\n", "a int64 b string"},
		{"a,b,\n1,x,\n2,y,z\n", "a int64 b string f2 string"},
		{"a|b|a|\n1_0|+5|1|1", "a string b int64 a.1 int64 f3 int64"},
		{"a\n1\n\n\nNA\n", "a int64"},
		{"a\ntrue\n1\n", "a string"},
		{"a\n18446744073709551615\n", "a uint64"},
		{"a,b\n1,2\n\n3\n", "row 1: line 4: the row has 1 fields, but the first line has 2"},
		{"a;b\n1;2\n3;4;5\n", "row 1: line 3: the row has 3 fields, but the first line has 2"},
		{"a,b\n1,2\n1,\"x\n", "row 1: line 3: unterminated quoted field"},
		{"a,b\n1,2\n1,\"x\n3,4", "row 1: line 3: unterminated quoted field extends to the end of the file"},
		{"\xe4\nx\n", "row 0: line 1: the text is not valid UTF-8; convert the file"},
	} {
		columns, err := parttest.ReadText(t, Format, "a.csv", c.text)
		var got []string
		for _, c := range columns {
			got = append(got, c.Name, c.String())
		}
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && strings.Join(got, " ") != c.want {
			t.Errorf("%q: got %v, %v, want %s", c.text, got, err, c.want)
		}
	}
}

// TestCSVSkipBadRows checks that malformed single-line rows can be skipped, but that an unterminated quote that spans
// several lines is an error. Skipping it would drop the rest of the file as one bad row.
func TestCSVSkipBadRows(t *testing.T) {
	for text, want := range map[string]int{"a,b\n1,2\n3\n\"4": 1, "a,b\n1,2\n\"3\n4,5\n": -1} {
		name := filepath.Join(t.TempDir(), "a.csv")
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
		files, err := source.List(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		parts, err := Format.Open(t.Context(), note.Discard, &format.Set{Files: files, Mode: format.Mode{Skip: func(*format.RowError) error { return nil }}})
		if err != nil {
			t.Fatal(err)
		}
		rows := 0
		err = parts[0].Read(t.Context(), note.Discard, func(columns []format.Column) error {
			rows += columns[0].Rows
			return nil
		})
		if (err != nil) != (want < 0) || err == nil && rows != want {
			t.Errorf("%q: got %d rows and error %v, want %d rows (-1 means an error)", text, rows, err, want)
		}
	}
}

// TestNumericHeaderDetection checks that an all-numeric first line is treated as a header only if it is the same in
// every file.
func TestNumericHeaderDetection(t *testing.T) {
	for _, c := range []struct {
		files []string
		rows  int
	}{
		{[]string{"0,1\n5,6\n", "0,1\n7,8\n"}, 2},
		{[]string{"0,1\n5,6\n", "2,3\n7,8\n"}, 4},
		{[]string{"0", "", "7", "0"}, 3},
		{[]string{"x,1\n5,6\n", "1,x\n7,8\n"}, 2},
	} {
		dir := t.TempDir()
		for i, text := range c.files {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".csv")), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		parts, err := parttest.Open(Format, dir, format.Options{})
		if err != nil {
			t.Fatal(err)
		}
		rows := 0
		for _, p := range parts {
			err := p.Read(t.Context(), note.Discard, func(columns []format.Column) error {
				rows += columns[0].Rows
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		}
		if rows != c.rows {
			t.Errorf("%q have %d rows, want %d", c.files, rows, c.rows)
		}
	}
}
