package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

func writeUsers(t *testing.T) string {
	text := "user,clicked\n"
	for i := range 48 {
		text += fmt.Sprintf("%d,1\n", i)
	}
	path := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(path, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
	return path
}

func userType(t *testing.T, name string) storage.Options {
	return storage.Options{Types: map[string]string{"user": name}, Cache: t.TempDir()}
}

func TestHashedRunResumesOnlyWithItsType(t *testing.T) {
	path := writeUsers(t)
	for name, dataset := range map[string]engine.Dataset{"table": engine.Files(path, storage.Options{}), "stream": engine.Stream(path, engine.Streaming{})} {
		// run returns the sorted codes of each of the next steps on all ranks, and the cursor after the first of them.
		run := func(world int, from sampler.Cursor, steps int) (codes [][]int, after sampler.Cursor) {
			codes = make([][]int, steps)
			for rank := range world {
				p := openDataset(t, dataset, engine.Config{Options: userType(t, "hash:1000000"), BatchSize: 12 / world, Rank: rank, World: world})
				step := 0
				for b, err := range p.From(t.Context(), from, 1) {
					if err != nil {
						t.Fatal(err)
					}
					codes[step] = slices.Sorted(slices.Values(batch.Append(codes[step], b.Column("user"))))
					if step == 0 {
						after = p.Cursor(b.Step)
					}
					if step++; step == steps {
						break
					}
				}
			}
			return codes, after
		}
		want, cursor := run(2, sampler.Cursor{}, 4)
		if got, _ := run(3, cursor, 3); !slices.EqualFunc(got, want[1:], slices.Equal) {
			t.Errorf("%s: three ranks resume with %v, want %v", name, got, want[1:])
		}
		other := openDataset(t, dataset, engine.Config{Options: userType(t, "hash:7"), BatchSize: 12})
		if _, _, err := other.Resume(cursor); err == nil || !strings.Contains(err.Error(), "hash:1000000") {
			t.Errorf("%s: resuming with another type gives %v", name, err)
		}
	}
}

func TestSourcesMustHaveTheSameHashTypes(t *testing.T) {
	path := writeUsers(t)
	for other, want := range map[string]string{"hash:5": "", "hash:6": "the type hash:6 in source 1", "int64": "not hashed"} {
		first, second := userType(t, "hash:5"), userType(t, other)
		concatenated := engine.Concat(engine.Files(path, first), engine.Files(path, second))
		first.Matrices = map[string][]string{"m": {"user", "clicked"}}
		second.Matrices = first.Matrices
		mixed := engine.Mix([]engine.Dataset{engine.Files(path, first), engine.Files(path, second)}, []float64{1, 1}, 0)
		for _, both := range []engine.Dataset{concatenated, mixed} {
			p, err := both.Open(t.Context(), engine.Config{BatchSize: 4})
			if err == nil {
				p.Close()
			}
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("with %s, got %v, want %q", other, err, want)
			}
		}
	}
}

func TestCursorIgnoresHashedColumnsThatAreNotRead(t *testing.T) {
	dataset, opts := engine.Files(writeUsers(t), storage.Options{}), userType(t, "hash:5")
	opts.Columns = []string{"clicked"}
	plain := openDataset(t, dataset, engine.Config{Options: storage.Options{Cache: opts.Cache, Columns: opts.Columns}, BatchSize: 12})
	for b, err := range plain.Epoch(t.Context(), 0, 0) {
		if err == nil {
			_, _, err = openDataset(t, dataset, engine.Config{Options: opts, BatchSize: 12}).Resume(plain.Cursor(b.Step))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
