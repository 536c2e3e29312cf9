package json

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// FuzzJSONPlan checks that, once NewPlan has inferred a schema for a JSON file in any layout, the file can be decoded
// with that plan without errors.
func FuzzJSONPlan(f *testing.F) {
	for _, text := range []string{
		`[{"a":1,"b":{"c":[1]},"b.c":2}, {"a":"\ud800","b":{},"":null,"a":1e999}]`,
		"{\"a\":[18446744073709551615]}\n {\"a\":[[-1],[NaN]]}\n{}",
		`{"a":{"0":1,"1":true},"b":{"0":{"c":1},"1":null}}`,
		`{"0":{"a":1},"1":{"a":[]}}`,
		`{"columns":["a",1],"data":[[1,2],["x",3]]}`,
		`{"schema":{"fields":[],"primaryKey":["index"]},"data":[{"index":0,"a":1}]}`,
		`{"version":1,"data":[{"a":1}]}`,
		`[[1],"x"]`,
	} {
		f.Add(text, uint8(0))
	}
	name := filepath.Join(f.TempDir(), "a.json")
	f.Fuzz(func(t *testing.T, text string, orient uint8) {
		if err := os.WriteFile(name, []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
		files, err := source.List(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		set := &format.Set{Files: files}
		if orient > 0 && int(orient) <= len(orients) {
			set.Orient = orients[orient-1]
		}
		plan, err := NewPlan(t.Context(), Files(), *set, nil)
		if err != nil || plan.First == "" {
			return
		}
		set.Mode.Plan = plan
		parts, err := Files().Open(t.Context(), note.Discard, set)
		if err != nil {
			t.Fatal(err)
		}
		for err = format.ErrAgain; errors.Is(err, format.ErrAgain); {
			err = parts[0].Read(t.Context(), note.Discard, func(columns []format.Column) (err error) {
				for _, c := range columns {
					err = errors.Join(err, parttest.Check(c, columns[0].Rows))
				}
				return err
			})
		}
		if err != nil {
			t.Errorf("%q: %v", text, err)
		}
	})
}
