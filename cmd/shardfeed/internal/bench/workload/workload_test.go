package workload

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// makeSmallDataset generates a 50-row version of workload w in dir.
func makeSmallDataset(t *testing.T, w Workload, dir string, seed uint64) *Data {
	t.Helper()
	w.Rows = 50
	d, err := w.Make(t.Context(), dir, seed)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestSamplesDependOnlyOnSeedAndIndex(t *testing.T) {
	for _, w := range All() {
		t.Run(w.Name, func(t *testing.T) {
			d := makeSmallDataset(t, w, t.TempDir(), 3)
			// Generate the samples in reverse order, to check that they do not depend on each other.
			again, other := w.newGenerator(3), w.newGenerator(4)
			for i := d.Rows - 1; i >= 0; i-- {
				if !bytes.Equal(again(i, nil), d.Row(i)) {
					t.Fatalf("sample %d depends on more than the seed and its index", i)
				}
				if bytes.Equal(other(i, nil), d.Row(i)) {
					t.Fatalf("sample %d does not depend on the seed", i)
				}
				if i > 0 && bytes.Equal(d.Row(i), d.Row(i-1)) {
					t.Fatalf("samples %d and %d are equal", i-1, i)
				}
			}
		})
	}
}

func TestVerifyDetectsCorruptBatches(t *testing.T) {
	for _, w := range All() {
		t.Run(w.Name, func(t *testing.T) {
			d := makeSmallDataset(t, w, t.TempDir(), 1)
			set, err := d.Open(nil)
			if err != nil {
				t.Fatal(err)
			}
			defer set.Close()
			take := set.Read
			if d.Decoder != nil {
				take = d.Decoder.Fetch(take)
			}
			b, err := take(t.Context(), batch.Step{Samples: []int{49, 0, 7, 7}})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Release()
			if err := d.Verify(b.Step, b.Column); err != nil {
				t.Fatal(err)
			}
			for i := range d.Fields {
				data := b.Layout.At(b.Slab, i).Data
				data[len(data)-1] ^= 1
				if err := d.Verify(b.Step, b.Column); err == nil || !strings.Contains(err.Error(), "column "+d.Fields[i].Name+" of sample 7") {
					t.Errorf("a wrong last byte of column %s: error %v", d.Fields[i].Name, err)
				}
				data[len(data)-1] ^= 1
			}
			b.Samples[1] = 1
			if err := d.Verify(b.Step, b.Column); err == nil {
				t.Error("Verify accepted a wrong sample")
			}
		})
	}
}

func TestGeneratedShardsAreReusedUntilRemoved(t *testing.T) {
	dir, w := t.TempDir(), All()[2]
	first := makeSmallDataset(t, w, dir, 1)
	before, err := os.Stat(first.Dir)
	if err != nil {
		t.Fatal(err)
	}
	if second := makeSmallDataset(t, w, dir, 1); second.Dir != first.Dir {
		t.Errorf("the same data in %s and %s", first.Dir, second.Dir)
	}
	if after, err := os.Stat(first.Dir); err != nil || !os.SameFile(before, after) {
		t.Errorf("the shards were written again: %v", err)
	}
	if other := makeSmallDataset(t, w, dir, 2); other.Dir == first.Dir {
		t.Error("data of two seeds in one directory")
	}
	in := All()[2]
	in.Shards = 5
	makeSmallDataset(t, in, dir, 1)
	mine := []string{"mnist-mine", w.Name + "-v1-seed9-100", filepath.Base(first.Dir) + "-mine"}
	for _, name := range mine {
		if err := os.Mkdir(filepath.Join(dir, name), 0o777); err != nil {
			t.Fatal(err)
		}
	}
	freed, err := Remove(dir)
	if err != nil || freed < int64(2*first.Bytes()) {
		t.Errorf("%d bytes removed, error %v", freed, err)
	}
	var left []string
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		left = append(left, e.Name())
	}
	if slices.Sort(mine); !slices.Equal(left, mine) || err != nil {
		t.Errorf("left are %v, want the user's own %v (%v)", left, mine, err)
	}
	if freed, err := Remove(filepath.Join(dir, "missing")); freed != 0 || err != nil {
		t.Errorf("nothing to remove: %d bytes, error %v", freed, err)
	}
}

func TestMakeReportsInsufficientDiskSpace(t *testing.T) {
	if _, size := disk.Free(t.TempDir()); size == 0 {
		t.Skip("free space is unknown here")
	}
	w, dir := All()[0], filepath.Join(t.TempDir(), "not", "there")
	w.Rows = 1 << 38
	if _, err := w.Make(context.Background(), dir, 1); err == nil || !strings.Contains(err.Error(), "MB of disk space, but ") {
		t.Errorf("error %v, want how much is needed and how much there is", err)
	}
}

func TestRemovePreservesUserFiles(t *testing.T) {
	dir := t.TempDir()
	data := makeSmallDataset(t, All()[0], dir, 1)
	if err := os.WriteFile(filepath.Join(data.Dir, "notes"), nil, 0o666); err != nil {
		t.Fatal(err)
	}
	copiesForPeer := fstest.MapFS{".mds/index.json": {}, ".mds/shard.00000.mds": {}, "mds/index.json": {}}
	if err := os.CopyFS(data.Dir, copiesForPeer); err != nil {
		t.Fatal(err)
	}
	if _, err := Remove(dir); err != nil {
		t.Fatal(err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*", "*")); len(left) != 1 || filepath.Base(left[0]) != "notes" {
		t.Errorf("%q are left, want the notes", left)
	}
}
