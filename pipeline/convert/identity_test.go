package convert

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/engine/filesum"
	"github.com/shardfeed/shardfeed/shards"
)

// writeSourceFile writes 1,000 rows of equal size to dir/a.jsonl and returns their values. Row i contains i, except
// that rows 100 and 900 contain marker (or null, if marker is -999). The file's modification time is fixed, and
// conversion.chooseLayout does not sample those two rows, so only a full read can detect a different marker.
func writeSourceFile(t *testing.T, dir string, marker int64) (values []int64) {
	t.Helper()
	text := ""
	for i := range int64(1000) {
		if i == 100 || i == 900 {
			i = marker
		}
		values = append(values, i)
		text += fmt.Sprintf("{\"i\": %4d}\n", i)
	}
	name := filepath.Join(dir, "a.jsonl")
	if err := os.WriteFile(name, []byte(strings.ReplaceAll(text, "-999", "null")), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(name, time.Unix(1, 0), time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	return values
}

// convertPart runs one part of a multi-part conversion from source to out. It uses an empty cache to simulate a
// separate machine.
func convertPart(t *testing.T, source, out string, readOpts shards.Options, opts Options) error {
	readOpts.Cache = t.TempDir()
	table, err := shards.Open(source, readOpts)
	if err != nil {
		return err
	}
	defer table.Close()
	opts.Rows = 100
	_, err = Write(t.Context(), table, out, opts)
	return err
}

func checkErrorContains(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

// TestSourceChangeBetweenPartsIsDetected checks that the second part of a conversion fails if the source file was
// modified after the first part, but succeeds with an unmodified copy of the file.
func TestSourceChangeBetweenPartsIsDetected(t *testing.T) {
	defer func(n int64) { filesum.PieceBytes = n }(filesum.PieceBytes)
	for _, filesum.PieceBytes = range []int64{1 << 20, 1000} {
		source, out := t.TempDir(), filepath.Join(t.TempDir(), "out")
		want := writeSourceFile(t, source, -1)
		if err := convertPart(t, source, out, shards.Options{}, Options{Parts: 2}); err != nil {
			t.Fatal(err)
		}
		writeSourceFile(t, source, -2)
		last := Options{Part: 1, Parts: 2}
		checkErrorContains(t, convertPart(t, source, out, shards.Options{}, last), "files has changed")
		if exists(out) {
			t.Fatal("the parts were joined")
		}

		// Simulate another machine that has a copy of the original file, with a different path and modification time.
		t.Chdir(t.TempDir())
		writeSourceFile(t, ".", -1)
		if err := os.Chtimes("a.jsonl", time.Now(), time.Now()); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := convertPart(t, "a.jsonl", out, shards.Options{CacheSize: 1 << 30}, last); err != nil {
				t.Fatal(err)
			}
		}
		if got := readValues(t, out); !slices.Equal(got, want) {
			t.Errorf("rows 100 and 900 are %d and %d", got[100], got[900])
		}
		checkErrorContains(t, convertPart(t, source, out, shards.Options{}, last), "already exists")
		if left, _ := os.ReadDir(filepath.Dir(out)); len(left) != 1 {
			t.Errorf("the parent directory contains %v, want only the output", left)
		}
	}
}

// TestPartsMustUseSameOptions checks that the second part of a conversion fails if its options differ from those of
// the first part.
func TestPartsMustUseSameOptions(t *testing.T) {
	source, out := t.TempDir(), filepath.Join(t.TempDir(), "out")
	writeSourceFile(t, source, -999)
	fill := func(v float64) shards.Options { return shards.Options{Fill: map[string]float64{"i": v}} }
	if err := convertPart(t, source, out, fill(-1), Options{Parts: 2}); err != nil {
		t.Fatal(err)
	}
	last := Options{Part: 1, Parts: 2}
	checkErrorContains(t, convertPart(t, source, out, fill(-2), last), `from Fill={"i":-1} to Fill={"i":-2};`)
	checkErrorContains(t, convertPart(t, source, out, shards.Options{Nulls: true}, last), "to Nulls=true;")
	checkErrorContains(t, convertPart(t, source, out, fill(-1), Options{Part: 1, Parts: 2, Shuffle: true}), "Shuffle=true")
	checkErrorContains(t, convertPart(t, source, out, fill(-1), Options{Part: 1, Parts: 3}), "number of parts")
}

// TestConcurrentPartsMustUseSameOptions starts the four parts of a conversion concurrently. With identical options,
// all parts must succeed. With two different fill values, two parts must fail and no output may be created.
func TestConcurrentPartsMustUseSameOptions(t *testing.T) {
	defer func(n int64) { filesum.PieceBytes = n }(filesum.PieceBytes)
	filesum.PieceBytes = 1000
	source := t.TempDir()
	writeSourceFile(t, source, -999)
	for _, fills := range [][]float64{{1, 2, 1, 2}, {1, 1, 1, 1}} {
		out := filepath.Join(t.TempDir(), "out")
		errs := make([]error, len(fills))
		var group sync.WaitGroup
		for part, v := range fills {
			group.Go(func() {
				errs[part] = convertPart(t, source, out, shards.Options{Fill: map[string]float64{"i": v}}, Options{Part: part, Parts: len(fills)})
			})
		}
		group.Wait()
		equal := fills[0] == fills[1]
		failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
		if exists(out) != equal || equal && len(failed) != 0 || !equal && len(failed) != 2 {
			t.Errorf("fills %v: the output exists: %t, errors %v", fills, exists(out), failed)
		}
	}
}

// TestLabelChangeBetweenPartsIsDetected checks that a multi-part conversion of an IDX dataset fails if the label file
// changes between parts, even though the source path refers only to the image file.
func TestLabelChangeBetweenPartsIsDetected(t *testing.T) {
	dir, out := t.TempDir(), filepath.Join(t.TempDir(), "out")
	images := filepath.Join(dir, "images-idx3-ubyte")
	pixels := append([]byte{0, 0, 8, 3, 0, 0, 4, 0, 0, 0, 0, 1, 0, 0, 0, 1}, make([]byte, 1024)...)
	labels := append([]byte{0, 0, 8, 1, 0, 0, 4, 0}, make([]byte, 1024)...)
	if err := os.WriteFile(images, pixels, 0o666); err != nil {
		t.Fatal(err)
	}
	var errs [2]error
	for part := range errs {
		labels[200] = byte(part)
		if err := os.WriteFile(filepath.Join(dir, "labels-idx1-ubyte"), labels, 0o666); err != nil {
			t.Fatal(err)
		}
		errs[part] = convertPart(t, images, out, shards.Options{}, Options{Part: part, Parts: 2})
	}
	if errs[0] != nil {
		t.Fatal(errs[0])
	}
	checkErrorContains(t, errs[1], "files has changed")
}
