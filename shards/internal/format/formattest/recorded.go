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

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/internal/parttest"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// record is an entry of testdata/expected.json.
type record struct {
	Format  string           `json:"format"`
	Rows    int              `json:"rows"`
	Options format.Options   `json:"options"`
	Columns []recordedColumn `json:"columns"`
}

type recordedColumn struct {
	Name    string   `json:"name"`
	Type    string   `json:"type"` // see recordedType
	Classes []string `json:"classes,omitempty"`
	Nulls   []int    `json:"nulls,omitempty"` // the rows that are null
	// SHA256 is the hash of the values, one row after the other, as shardfeed inspect
	// --digest prints it. Nulls have zeros or no bytes.
	SHA256 string `json:"sha256"`
}

// Recorded returns the data sets in format/testdata whose names there match a pattern of path.Match.
// Other programs wrote and read them: make.py says which. The test must run in a directory beside
// testdata.
func Recorded(t testing.TB, patterns ...string) (cases []Case) {
	t.Helper()
	var records map[string]*record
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

// compare fails unless the columns are the recorded ones.
func (r *record) compare(f *format.Format, columns []format.Column) error {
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

// recordedType returns the type and shape of a column of numbers, and the kind of any other.
func recordedType(c format.Column) string {
	if c.Kind == ipcfile.Bool {
		return string(c.Kind)
	}
	return format.Column{Column: c.Column, Kind: c.Kind}.String()
}
