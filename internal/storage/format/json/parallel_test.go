package json

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// generateJSONLines returns n lines with one JSON object each. One column is always null, and another appears only in
// the second half of the lines.
func generateJSONLines(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(`{"id":%d,"text":%q,"rare":null`, i, strings.Repeat("é", rand.IntN(100)))
		if i > n/2 {
			all[i] += fmt.Sprintf(`,"late":{"x":%d.5}`, i)
		}
		all[i] += "}"
	}
	return all
}

// readRows reads the JSON file f, and formats the non-null values of each row as sorted name=value pairs.
func readRows(t *testing.T, f *file) (rows []string, err error) {
	err = f.read(t.Context(), note.Discard, func(columns []format.Column) error {
		for row := range columns[0].Rows {
			var values []string
			for _, c := range columns {
				if c.Kind != "" && (c.Null == nil || !c.Null[row]) {
					values = append(values, c.Name+"="+string(c.Row(row).Data))
				}
			}
			slices.Sort(values)
			rows = append(rows, strings.Join(values, " "))
		}
		return nil
	})
	return rows, err
}

// TestParallelReadMatchesSequentialRead checks that decoding a JSON file in parallel produces the same rows and
// errors as decoding it sequentially.
func TestParallelReadMatchesSequentialRead(t *testing.T) {
	const n = 20_000
	for name, change := range map[string]func(lines []string){
		"good":       func([]string) {},
		"malformed":  func(lines []string) { lines[n/3], lines[n-1] = "{", "{" },
		"other type": func(lines []string) { lines[n-5] = `{"text":1}` },
		"an object":  func(lines []string) { lines[n-5] = `{"id":{"x":1}}` },
		"a value":    func(lines []string) { lines[n-5] = `{"late":1}` },
		"no value":   func(lines []string) { lines[0] = "{}"; clear(lines[1 : n/2]) }, // followed by blank lines
	} {
		if testing.Short() && name != "malformed" && name != "a value" {
			continue
		}
		lines := generateJSONLines(n)
		change(lines)
		for _, text := range []string{strings.Join(lines, "\n"), "[" + strings.Join(slices.DeleteFunc(lines, func(s string) bool { return s == "" }), ",\n") + "]"} {
			path := filepath.Join(t.TempDir(), "a.json")
			if err := os.WriteFile(path, []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
			files, err := source.List(t.Context(), path)
			if err != nil {
				t.Fatal(err)
			}
			in := &format.File{File: files[0]}
			parallel, together := &file{File: in}, &file{File: in}
			together.needsSequentialRead.Store(true)
			for _, mode := range []format.Mode{{}, {Skip: func(*format.RowError) error { return nil }}} {
				parallel.mode, together.mode = mode, mode
				got, errGot := readRows(t, parallel)
				if errors.Is(errGot, format.ErrAgain) {
					got, errGot = readRows(t, parallel)
				}
				want, errWant := readRows(t, together)
				if fmt.Sprint(errGot) != fmt.Sprint(errWant) {
					t.Errorf("%s: %v, want %v", name, errGot, errWant)
				} else if errWant == nil && !reflect.DeepEqual(got, want) {
					t.Errorf("%s: %d rows, want %d, or some differ", name, len(got), len(want))
				}
			}
		}
	}
}

// TestBadRowDoesNotAffectLaterRows checks that only the invalid row is skipped, even if it is the first row of a
// segment that is decoded in parallel.
func TestBadRowDoesNotAffectLaterRows(t *testing.T) {
	large := `{"text":"` + strings.Repeat("x", format.BlockBytes/2) + `"}`
	for bad, lines := range map[int][]string{
		0: {`{"a":{"b":1},}`, `{"a":1}`, `{"a":2}`},
		1: {`{}`, `{"a":1,}`, `{"a":{"b":1}}`, `{"a":{"b":2}}`},
		2: {`{"a":1}`, large, `{"a":"x"}`, `{"a":2}`, `{"a":3}`},
	} {
		path := filepath.Join(t.TempDir(), "a.jsonl")
		if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o666); err != nil {
			t.Fatal(err)
		}
		files, err := source.List(t.Context(), path)
		if err != nil {
			t.Fatal(err)
		}
		f := &file{File: &format.File{File: files[0]}}
		f.mode.Skip = func(err *format.RowError) error {
			if err.Row != bad {
				t.Errorf("only row %d should be skipped, but got: %v", bad, err)
			}
			return nil
		}
		rows, err := readRows(t, f)
		if errors.Is(err, format.ErrAgain) {
			rows, err = readRows(t, f)
		}
		if err != nil || len(rows) != len(lines)-1 {
			t.Errorf("read %d of %d rows with error %v, want all but one", len(rows), len(lines), err)
		}
	}
}
