package convert

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/shards"
)

// newSequenceTable returns a table of n rows in which row i contains the integer i, and a slice of the same integers.
func newSequenceTable(t *testing.T, n int) (*shards.Table, []int64) {
	t.Helper()
	values := make([]int64, n)
	for i := range values {
		values[i] = int64(i)
	}
	dir := filepath.Join(t.TempDir(), "numbers")
	w, err := shards.Create(dir, shards.WriterConfig{})
	if err == nil {
		err = errors.Join(w.Write(batch.Values("i", values)), w.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return openWithChecksums(t, dir), values
}

func openWithChecksums(t *testing.T, dir string) *shards.Table {
	t.Helper()
	table, err := shards.Open(dir, shards.Options{Checksums: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}

// readValues returns the values of column "i" from the datasets in dirs, in order.
func readValues(t *testing.T, dirs ...string) (values []int64) {
	t.Helper()
	for _, dir := range dirs {
		table := openWithChecksums(t, dir)
		for row := range table.Len() {
			b, err := table.Read(t.Context(), batch.Step{Samples: []int{row}})
			if err != nil {
				t.Fatal(err)
			}
			values = batch.Append(values, b.Column("i"))
			b.Release()
		}
	}
	return values
}

func TestWriteWithDefaultOptions(t *testing.T) {
	for _, n := range []int{0, 1, 50} {
		table, want := newSequenceTable(t, n)
		dirs, err := Write(t.Context(), table, t.TempDir(), Options{})
		if got := readValues(t, dirs...); err != nil || len(dirs) != 1 || !slices.Equal(got, want) {
			t.Errorf("%d rows: %v has %v, error %v", n, dirs, got, err)
		}
	}
}

// TestSplitsDoNotDependOnPartCount checks that every row is written to exactly one split, and that the output is the
// same whether the conversion runs as one job or is divided into three parts.
func TestSplitsDoNotDependOnPartCount(t *testing.T) {
	table, all := newSequenceTable(t, 100)
	for _, shuffle := range []bool{false, true} {
		var results [][]int64
		for _, parts := range []int{1, 3} {
			out, written := filepath.Join(t.TempDir(), "out"), 0
			var dirs []string
			for part := range parts {
				last := 0
				var err error
				dirs, err = Write(t.Context(), table, out, Options{
					Rows: 16, Split: map[string]float64{"test": 0.1, "val": 0.2}, Shuffle: shuffle, Part: part, Parts: parts,
					Progress: func(done, _ int) { last = done },
				})
				if complete := part == parts-1; err != nil || (len(dirs) == 3) != complete || exists(out) != complete {
					t.Fatalf("part %d/%d: Write = %v, %v; want three directories after the last part, and no output before", part, parts, dirs, err)
				}
				written += last
			}
			for i, want := range []int{10, 20, 70} {
				if got := readValues(t, dirs[i]); len(got) != want || slices.IsSorted(got) == shuffle {
					t.Errorf("shuffle %t: %s has %v", shuffle, dirs[i], got)
				}
			}
			if written != len(all) {
				t.Errorf("Progress counted %d rows, want %d", written, len(all))
			}
			results = append(results, readValues(t, dirs...))
		}
		if !slices.Equal(results[0], results[1]) || !slices.Equal(slices.Sorted(slices.Values(results[0])), all) {
			t.Errorf("one part wrote %v, and three %v", results[0], results[1])
		}
	}
}

func TestCanceledWriteLeavesNoShards(t *testing.T) {
	table, _ := newSequenceTable(t, 20_000)
	for parts, want := range map[int][]string{1: nil, 2: {"job.json"}} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		dir := t.TempDir()
		dirs, err := Write(ctx, table, filepath.Join(dir, "out"), Options{Rows: 2000, Parts: parts, Progress: func(done, _ int) {
			if done > 0 {
				cancel()
			}
		}})
		if dirs != nil || !errors.Is(err, context.Canceled) {
			t.Errorf("%d parts: Write = %v, %v; want nil, context.Canceled", parts, dirs, err)
		}
		var left []string
		err = filepath.WalkDir(dir, func(_ string, e os.DirEntry, err error) error {
			if err == nil && !e.IsDir() {
				left = append(left, e.Name())
			}
			return err
		})
		if err != nil || !slices.Equal(left, want) {
			t.Errorf("%d parts: %v are left, error %v", parts, left, err)
		}
	}
}

func TestWriteRejectsInvalidArguments(t *testing.T) {
	table, _ := newSequenceTable(t, 2)
	type shares = map[string]float64
	for want, opts := range map[string]Options{
		"Rows -1":            {Rows: -1},
		"Size -1":            {Size: -1},
		"Part 1/0":           {Part: 1},
		"Part 0/-1":          {Parts: -1},
		"Split =0.5":         {Split: shares{"": 0.5}},
		"Split /=0.5":        {Split: shares{"/": 0.5}},
		"../a=0.5":           {Split: shares{"../a": 0.5}},
		"a=NaN":              {Split: shares{"a": math.NaN()}},
		"b=0.5":              {Split: shares{"a": 0.5, "b": 0.5}},
		`"c" would be empty`: {Split: shares{"a": 0.3, "b": 0.3, "c": 0.3}},
	} {
		out := filepath.Join(t.TempDir(), "out")
		if _, err := Write(t.Context(), table, out, opts); err == nil || !strings.Contains(err.Error(), want) || exists(out) {
			t.Errorf("%+v: %v, want %q and no directory", opts, err, want)
		}
	}
	if _, err := Write(t.Context(), table, filepath.Dir(table.File(0)), Options{}); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("writing over the source: %v", err)
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
