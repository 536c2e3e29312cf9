package formattest

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// expectation is the expected result for one dataset, as recorded in testdata/expected.json.
type expectation struct {
	Format  string           `json:"format"`
	Rows    int              `json:"rows"`
	Options format.Options   `json:"options"`
	Columns []recordedColumn `json:"columns"`
}

type recordedColumn struct {
	Name    string   `json:"name"`
	Type    string   `json:"type"` // see recordedType
	Classes []string `json:"classes,omitempty"`
	Nulls   []int    `json:"nulls,omitempty"` // the indices of the null rows
	// SHA256 is the hash of the concatenated rows, as printed by shardfeed inspect --digest. Null rows contribute
	// zeros or no bytes.
	SHA256 string `json:"sha256"`
}

// RecordedCases returns a Case for each dataset in format/testdata whose name matches one of the path.Match patterns.
// The files and their expected values were produced by other libraries: see make.py. The test must run in a sibling
// directory of testdata.
func RecordedCases(t testing.TB, patterns ...string) (cases []Case) {
	t.Helper()
	var records map[string]*expectation
	if err := json.Unmarshal([]byte(parttest.Content(t, "../testdata/expected.json")), &records); err != nil {
		t.Fatal(err)
	}
	for _, pattern := range patterns {
		before := len(cases)
		for _, name := range slices.Sorted(maps.Keys(records)) {
			if ok, _ := path.Match(pattern, name); ok {
				cases = append(cases, Case{Path: "../testdata/" + name, Options: records[name].Options, recorded: records[name]})
			}
		}
		if len(cases) == before {
			t.Fatalf("no dataset in expected.json matches %s", pattern)
		}
	}
	return cases
}

// compare returns an error if the format or the columns differ from the recorded ones.
func (r *expectation) compare(f *format.Format, columns []format.Column) error {
	if f.Name != r.Format || len(columns) != len(r.Columns) || columns[0].Rows != r.Rows {
		return fmt.Errorf("got %.300q in format %s, want %d rows and %d columns in format %s",
			render(columns), f.Name, r.Rows, len(r.Columns), r.Format)
	}
	for i, c := range columns {
		got := recordedColumn{Name: c.Name, Type: recordedType(c), Classes: c.Classes, SHA256: fmt.Sprintf("%x", sha256.Sum256(c.Data))}
		for row, null := range c.Null {
			if null {
				got.Nulls = append(got.Nulls, row)
			}
		}
		if !reflect.DeepEqual(got, r.Columns[i]) {
			return fmt.Errorf("column %d: got\n%+v, want\n%+v", i, got, r.Columns[i])
		}
	}
	return nil
}

// recordedType formats c's type as in expected.json: the element type and shape for a numeric column, and the kind
// otherwise.
func recordedType(c format.Column) string {
	if c.Kind == ipcfile.Bool {
		return string(c.Kind)
	}
	return format.Column{Column: c.Column, Kind: c.Kind}.String()
}
