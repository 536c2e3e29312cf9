package engine_test

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeJSONShards writes one JSON Lines file for each row count in sizes, and returns the directory. The IDs in file
// k start at 1000*k.
func writeJSONShards(t *testing.T, sizes ...int) (dir string) {
	dir = t.TempDir()
	for k, n := range sizes {
		writeIDFile(t, filepath.Join(dir, fmt.Sprintf("%02d.jsonl", k)), 1000*k, 1000*k+n)
	}
	return dir
}

// shardIndices returns the indices of the files that contain the given sorted IDs, in a dataset written by
// writeJSONShards.
func shardIndices(ids []int) (files []int) {
	for _, id := range ids {
		files = append(files, id/1000)
	}
	return slices.Compact(files)
}

func TestSplitShards(t *testing.T) {
	for _, c := range []struct {
		sizes    []int
		fraction float64
		second   int // expected number of rows in the second split
		warning  string
	}{
		{slices.Repeat([]int{10}, 10), 0.8, 20, ""},
		{slices.Repeat([]int{10}, 10), 0.3, 70, ""},
		{[]int{10, 10}, 0.5, 10, ""},
		{[]int{390, 60, 190, 100, 260}, 0.9, 100, ""},
		{[]int{40, 20, 40}, 0.99, 20, "20% of the rows instead of 1%"},
	} {
		all := engine.Files(writeJSONShards(t, c.sizes...), storage.Options{})
		want, _ := readIDs(t, all)
		for seed := range uint64(3) {
			first, second := all.SplitShards(c.fraction, seed, nil)
			a, _ := readIDs(t, first)
			b, warnings := readIDs(t, second)
			whole := len(shardIndices(a))+len(shardIndices(b)) == len(c.sizes)
			if len(b) != c.second || !whole || !slices.IsSorted(a) || !slices.Equal(slices.Sorted(slices.Values(append(a, b...))), want) {
				t.Errorf("%v with seed %d: the parts have the shards %v and %v", c, seed, shardIndices(a), shardIndices(b))
			}
			if got := strings.Join(warnings, ""); !strings.Contains(got, c.warning) || c.warning == "" && got != "" {
				t.Errorf("%v: the warnings are %q", c, warnings)
			}
		}
	}
}

// For a given seed, SplitShards always holds out the same shards, with or without an index. Users rely on getting the
// same split in every release and on every machine.
func TestSplitShardsIsReproducible(t *testing.T) {
	dir, index := writeJSONShards(t, 5, 7, 6, 5, 9, 5, 6, 8, 5, 7, 6, 5), filepath.Join(t.TempDir(), "all.index")
	if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{}); err != nil {
		t.Fatal(err)
	}
	var cursors []sampler.Cursor
	for seed, want := range [][]int{{1, 8, 9}, {0, 4, 8}} {
		for _, path := range []string{dir, index} {
			_, test := engine.Files(path, storage.Options{}).SplitShards(0.75, uint64(seed), nil)
			if ids, _ := readIDs(t, test); !slices.Equal(shardIndices(ids), want) {
				t.Errorf("seed %d holds out the shards %v of %s, want %v", seed, shardIndices(ids), path, want)
			}
			p := openDataset(t, test, engine.Config{})
			cursors = append(cursors, p.Cursor(batch.Step{}))
			if _, _, err := p.Resume(cursors[0]); (err == nil) != (seed == 0) {
				t.Errorf("seed %d resumes a position of seed 0 with the error %v", seed, err)
			}
		}
	}
}

func TestSplitShardsOnComposedDatasets(t *testing.T) {
	all := engine.Files(writeJSONShards(t, 4, 4, 4, 4), storage.Options{})
	first, second := engine.Concat(all.Select([]int{0, 1}), all.Select([]int{8, 11, 12, 15})).SplitShards(0.67, 0, nil)
	a, _ := readIDs(t, first)
	b, _ := readIDs(t, second)
	if len(a) != 4 || len(shardIndices(a)) != 2 || len(b) != 2 || len(shardIndices(b)) != 1 {
		t.Errorf("the parts of a concatenation of selections are %v and %v", a, b)
	}
	_, second = all.SplitShards(0.8, 0, []int{7, 3, 6})
	if ids, _ := readIDs(t, second); !slices.Equal(ids, []int{1003, 2000, 2001}) {
		t.Errorf("held-out rows with explicit shard sizes = %v, want [1003 2000 2001]", ids)
	}
	side := func(some, _ engine.Dataset) engine.Dataset { return some }
	for want, d := range map[string]engine.Dataset{
		"at least 2 shards, but the dataset has 1": side(all.Select([]int{4, 5}).SplitShards(0.5, 0, nil)),
		"non-ascending":                   side(all.Select([]int{9, 0}).SplitShards(0.5, 0, nil)),
		"because calling weighted or mix": side(engine.Mix([]engine.Dataset{all, all}, []float64{1, 1}, 0).SplitShards(0.5, 0, nil)),
		"greater than 0 and less than 1":  side(all.SplitShards(math.NaN(), 0, nil)),
		"add up to 15 rows":               side(all.SplitShards(0.5, 0, []int{8, 7})),
		"invalid size -1":                 side(all.SplitShards(0.5, 0, []int{-1, 9, 8})),
	} {
		if _, err := d.Open(t.Context(), engine.Config{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}

func TestSplitShardsDownloadsOnlySelectedShards(t *testing.T) {
	const files = 12
	dir, rows := t.TempDir(), make([][]int32, 20*files)
	for i := range rows {
		rows[i] = slices.Repeat([]int32{int32(i)}, documentLength(i))
	}
	w, err := write.Create(filepath.Join(dir, "web"), write.WriterConfig{RowsPerShard: 20})
	if err == nil {
		err = errors.Join(w.Write(batch.Ragged("input_ids", rows)), w.Close())
	}
	if err == nil {
		_, err = storage.WriteIndex(filepath.Join(dir, "web"), filepath.Join(dir, "web.index"), storage.IndexOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	server := testserver.Dir(t, dir)
	fetched := func(d engine.Dataset, order string) (paths []string) {
		server.Reset()
		cfg := engine.Config{BatchSize: 2, Order: order}
		cfg.Cache = t.TempDir()
		p := openDataset(t, d, cfg)
		for _, err := range p.Epochs(t.Context(), 0, 0, 2) {
			if err != nil {
				t.Fatal(err)
			}
		}
		p.Close()
		for _, r := range server.Requests(".arrow") {
			paths = append(paths, r.Path)
		}
		return slices.Compact(slices.Sorted(slices.Values(paths)))
	}
	all, packing := engine.Files(server.URL+"/web.index", storage.Options{}), engine.Packing{Length: 32}
	train, test := all.SplitShards(0.75, 0, nil)
	packedTrain, packedTest := all.Pack(packing).SplitShards(0.75, 0, nil)
	for name, parts := range map[string][2][]string{
		"shuffled":     {fetched(train, ""), fetched(test, "")},
		"streaming":    {fetched(train, "streaming"), fetched(test, "streaming")},
		"packed after": {fetched(train.Pack(packing), ""), fetched(test.Pack(packing), "")},
		"buckets":      {fetched(train.Bucket(64, ""), ""), fetched(test.Bucket(64, ""), "")},
		"packed first": {fetched(packedTrain, ""), fetched(packedTest, "")},
	} {
		if len(parts[0]) != 9 || len(parts[1]) != 3 {
			t.Errorf("%s: the splits downloaded %q, want 9 and 3 files", name, parts)
		}
	}

	_, test = all.Split(0.9, 0, nil)
	for size, want := range map[int64]bool{0: false, 1 << 10: true} {
		cfg, warned := engine.Config{Order: "sequential"}, false
		cfg.Cache, cfg.CacheSize = t.TempDir(), size
		cfg.Warn = func(message string) { warned = warned || strings.Contains(message, `by="shard"`) }
		if openDataset(t, test, cfg); warned != want {
			t.Errorf("a split by rows with a cache of %d bytes has warned: %t", size, warned)
		}
	}
}
