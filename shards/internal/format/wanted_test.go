package format

import (
	"fmt"
	"path/filepath"
	"testing"
)

// Each column alone has the values that it has among all, in the files of other libraries.
func TestWanted(t *testing.T) {
	compared := 0
	for _, pattern := range []string{"*.parquet", "*.arrow", "*.feather", "*.npz", "npy", "../../../testdata/valid/*.arrow"} {
		names, _ := filepath.Glob(filepath.Join("testdata", pattern))
		for _, name := range names {
			read := func(w Wanted) ([]Column, error) {
				_, parts, err := open(name, Options{Wanted: w})
				if err != nil {
					return nil, err
				}
				return readAll(parts)
			}
			all, err := read(nil)
			if err != nil {
				continue // some have types that no column holds
			}
			values := func(c Column) string {
				return fmt.Sprintf("%v %x %v %v %v", c, c.Data, c.Offsets, c.Null, c.NullValues)
			}
			for i, want := range all[:min(len(all), 50)] {
				if got, err := read(Wanted{want.Name}); err != nil || len(got) != len(all) || values(got[i]) != values(want) {
					t.Errorf("%s: column %q differs alone, or %v", name, want.Name, err)
				}
				compared++
			}
		}
	}
	if compared < 150 {
		t.Errorf("only %d columns were compared", compared)
	}
}
