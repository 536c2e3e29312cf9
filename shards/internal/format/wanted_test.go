package format

import (
	"fmt"
	"math/rand/v2"
	"os"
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

// Choosing columns rewrites Arrow's metadata, which may be damaged.
func TestWantedOfDamagedFiles(t *testing.T) {
	random, refused := rand.New(rand.NewPCG(1, 2)), 0
	for _, base := range []string{"views.arrow", "table.feather", "table.parquet"} {
		good, _ := os.ReadFile(filepath.Join("testdata", base))
		_, intact, err := open(filepath.Join("testdata", base), Options{})
		if err != nil {
			t.Fatal(err)
		}
		name, columns := filepath.Join(t.TempDir(), base), intact[0].Columns
		for i := range 150 {
			if err := os.WriteFile(name, flip(good, -1-random.IntN(len(good))), 0o666); err != nil {
				t.Fatal(err)
			}
			_, parts, err := open(name, Options{Wanted: Wanted{columns[i%len(columns)].Name}})
			if err == nil {
				_, err = readAll(parts)
			}
			if err != nil {
				refused++
			}
		}
	}
	if refused < 10 {
		t.Errorf("only %d files were refused", refused)
	}
}
