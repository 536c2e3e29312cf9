package engine_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

const shardRows = 16

// shardFixture is an indexed directory of shard files that a test can read locally or over HTTP, and delete shards
// from.
type shardFixture struct {
	dir    string
	server *testserver.Server
}

// newShardFixture writes the given number of shard files, indexes them and serves them over HTTP. Row i has the ID
// first+i, and between width and width+2 tokens that all equal its ID.
func newShardFixture(t *testing.T, first, files, width int) shardFixture {
	t.Helper()
	root := t.TempDir()
	l := shardFixture{filepath.Join(root, "data"), testserver.Dir(t, root)}
	var numbers []int64
	var tokens [][]int32
	for id := first; id < first+files*shardRows; id++ {
		numbers = append(numbers, int64(id))
		tokens = append(tokens, slices.Repeat([]int32{int32(id)}, width+id%3))
	}
	w, err := write.Create(l.dir, write.WriterConfig{RowsPerShard: shardRows})
	if err == nil {
		err = errors.Join(w.Write(batch.Values("id", numbers), batch.Ragged("input_ids", tokens), batch.Ragged("labels", tokens)), w.Close())
	}
	if err == nil {
		_, err = storage.WriteIndex(l.dir, l.dir+".index", storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func shardName(i int) string { return fmt.Sprintf("part-%05d.arrow", i) }

func (l shardFixture) deleteShards(t *testing.T, numbers ...int) {
	t.Helper()
	for _, i := range numbers {
		if err := os.Remove(filepath.Join(l.dir, shardName(i))); err != nil {
			t.Fatal(err)
		}
	}
}

// paths returns the local paths and the URLs from which the dataset can be opened, with and without its index.
func (l shardFixture) paths() []string {
	return []string{l.dir, l.dir + ".index", l.server.URL + "/data/index.json", l.indexURL()}
}

func (l shardFixture) indexURL() string { return l.server.URL + "/data.index" }

func filesDataset(path string) engine.Dataset { return engine.Files(path, storage.Options{}) }

// epochResult contains the rows, warnings and error that runEpoch collected.
type epochResult struct {
	steps    [][]int // the row IDs of each step, or the tokens if rows are packed
	sources  []int
	warnings []string
	err      error
}

func (p epochResult) ids() []int { return slices.Concat(p.steps...) }

// runEpoch opens d with an empty cache, and reads one epoch starting at step skip.
func runEpoch(t *testing.T, d engine.Dataset, cfg engine.Config, epoch, skip int) (got epochResult) {
	var mu sync.Mutex
	cfg.Cache = t.TempDir()
	cfg.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		if strings.Contains(message, "missing or corrupt shard") {
			got.warnings = append(got.warnings, message)
		}
	}
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		return epochResult{err: err}
	}
	defer p.Close()
	column := p.Columns()[0].Name
	for b, err := range p.Epoch(t.Context(), epoch, skip) {
		if got.err = err; err != nil {
			break
		}
		var ids []int
		for _, id := range batch.View[int64](b.Column(column)) {
			ids = append(ids, int(id))
		}
		got.steps = append(got.steps, ids)
		got.sources = append(got.sources, b.Sources...)
	}
	return got
}

func withSkipBad(rows int, cfg engine.Config) engine.Config {
	cfg.SkipBad = rows
	return cfg
}

// checkReplacements checks that two epochs are identical, except that every row of the lost shards was replaced. It
// returns the IDs of the replacement rows.
func checkReplacements(t *testing.T, before, after epochResult, lost ...int) (replacementIDs []int) {
	t.Helper()
	was, is := before.ids(), after.ids()
	if before.err != nil || after.err != nil || len(was) != len(is) {
		t.Fatalf("read %d rows (error %v) before deleting shards and %d (error %v) after, want equal counts", len(was), before.err, len(is), after.err)
	}
	for k := range was {
		wasLost := slices.Contains(lost, was[k]/shardRows)
		if slices.Contains(lost, is[k]/shardRows) || !wasLost && is[k] != was[k] {
			t.Fatalf("position %d had row %d and now has %d, want exactly the missing rows replaced", k, was[k], is[k])
		}
		if wasLost {
			replacementIDs = append(replacementIDs, is[k])
		}
	}
	if len(replacementIDs) == 0 {
		t.Fatal("the epoch contains no row from the deleted shards")
	}
	return replacementIDs
}

// countDistinctGroups returns the number of distinct values of n/groupSize, for n in numbers.
func countDistinctGroups(numbers []int, groupSize int) int {
	seen := map[int]bool{}
	for _, n := range numbers {
		seen[n/groupSize] = true
	}
	return len(seen)
}

func TestLostShardIsReplacedDeterministically(t *testing.T) {
	l := newShardFixture(t, 0, 8, 2)
	orders := []string{"shuffled", "streaming:2", "interleaved:2", "sequential"}
	before := map[string]epochResult{}
	for _, order := range orders {
		before[order] = runEpoch(t, filesDataset(l.dir), engine.Config{GlobalBatch: 4, Order: order}, 1, 0)
	}
	l.deleteShards(t, 0, 5)
	for _, order := range orders {
		cfg := withSkipBad(2*shardRows, engine.Config{GlobalBatch: 4, Order: order})
		want := runEpoch(t, filesDataset(l.dir), cfg, 1, 0)
		others := checkReplacements(t, before[order], want, 0, 5)
		if rows, files := countDistinctGroups(others, 1), countDistinctGroups(others, shardRows); rows < shardRows || (files > 2) != (order == "shuffled") {
			t.Errorf("%s: %d rows of %d shards replace %d", order, rows, files, len(others))
		}
		for _, path := range l.paths() {
			got := runEpoch(t, filesDataset(path), cfg, 1, 0)
			said := strings.Join(got.warnings, "\n")
			if !reflect.DeepEqual(got.steps, want.steps) || len(got.warnings) != 2 || !strings.Contains(said, shardName(0)) || !strings.Contains(said, shardName(5)) {
				t.Errorf("%s, %s: %v: %+v, want the steps %v", order, path, got.err, got, want.steps)
			}
		}
		// Two ranks resume in the middle of the epoch, so they encounter the missing shards in a different order.
		const skip = 13
		cfg.World = 2
		even := runEpoch(t, filesDataset(l.indexURL()), cfg, 1, skip)
		cfg.Rank = 1
		odd := runEpoch(t, filesDataset(l.indexURL()), cfg, 1, skip)
		if len(even.steps) != len(want.steps)-skip || len(odd.steps) != len(even.steps) {
			t.Fatalf("%s: the resumed ranks read %+v and %+v, want %d steps each", order, even, odd, len(want.steps)-skip)
		}
		for k, step := range want.steps[skip:] {
			if both := slices.Concat(even.steps[k], odd.steps[k]); !slices.Equal(slices.Sorted(slices.Values(both)), slices.Sorted(slices.Values(step))) {
				t.Errorf("%s: step %d has %v on two ranks, and %v on one", order, skip+k, both, step)
			}
		}
	}
}

func TestMissingShardCountsTowardSkipLimit(t *testing.T) {
	l := newShardFixture(t, 0, 4, 2)
	l.deleteShards(t, 1, 2)
	for _, path := range l.paths() {
		for limit, needs := range map[int]string{0: "Options.SkipBad to ", 2*shardRows - 1: "Options.SkipBad to 32 or more"} {
			err := runEpoch(t, filesDataset(path), withSkipBad(limit, engine.Config{BatchSize: 4}), 0, 0).err
			if err == nil || !strings.Contains(err.Error(), needs) || !strings.Contains(err.Error(), "part-0000") {
				t.Errorf("%s, limit %d: error = %v, want the shard's name and %q", path, limit, err, needs)
			}
		}
	}
	own := engine.Files(l.indexURL(), storage.Options{SkipBad: 2 * shardRows})
	if got := runEpoch(t, own, engine.Config{BatchSize: 4}, 0, 0); got.err != nil {
		t.Errorf("reading with SkipBad set on the source failed: %v", got.err)
	}

	// The search for a bad row's replacement crosses the missing shards, which must count toward the limit only once.
	cfg := withSkipBad(2*shardRows+1, engine.Config{BatchSize: 4, Order: "sequential"})
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		if slices.Contains(b.Samples, shardRows-1) {
			return nil, &batch.SampleError{Sample: shardRows - 1, Err: errors.New("bad")}
		}
		return b, nil
	}
	got := runEpoch(t, filesDataset(l.indexURL()), cfg, 0, 0)
	if got.err != nil || got.ids()[shardRows-1] != 3*shardRows {
		t.Errorf("got error %v and steps %v, want the bad row replaced by row %d", got.err, got.steps, 3*shardRows)
	}
	if got := runEpoch(t, filesDataset(l.indexURL()), withSkipBad(2*shardRows, cfg), 0, 0); got.err == nil {
		t.Error("reading succeeded, want the bad row to exceed SkipBad")
	}
}

func TestStorageOutageIsNotTreatedAsMissingShard(t *testing.T) {
	l := newShardFixture(t, 0, 4, 2)
	cfg := withSkipBad(1000, engine.Config{BatchSize: 4, Order: "sequential"})
	cfg.Timeout = time.Millisecond
	ending := func(suffix string, status int) testserver.Fault {
		return testserver.If(func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, suffix) }, testserver.Status(status, ""))
	}
	index := filepath.Join(t.TempDir(), "remote.index")
	if _, err := storage.WriteIndex(l.server.URL+"/data/index.json", index, storage.IndexOptions{Options: storage.Options{Cache: t.TempDir()}}); err != nil {
		t.Fatal(err)
	}
	for says, fault := range map[string]testserver.Fault{
		"403":           ending(shardName(2), 403),
		"503":           ending(shardName(2), 503),
		"no other file": ending(".arrow", 404),
	} {
		l.server.SetFault(fault)
		if got := runEpoch(t, filesDataset(index), cfg, 0, 0); got.err == nil || !strings.Contains(got.err.Error(), says) || got.warnings != nil {
			t.Errorf("got error %v and warnings %q, want an error containing %q and no warnings", got.err, got.warnings, says)
		}
	}
	if err := os.RemoveAll(l.dir); err != nil {
		t.Fatal(err)
	}
	if got := runEpoch(t, filesDataset(l.dir+".index"), cfg, 0, 0); !errors.Is(got.err, fs.ErrNotExist) || !strings.Contains(got.err.Error(), "mounted") || got.warnings != nil {
		t.Errorf("deleted directory: got error %v and warnings %q, want only ErrNotExist with a hint about mounting", got.err, got.warnings)
	}
}

func TestMissingRowsAreReplacedFromSameDataset(t *testing.T) {
	const second = 100 * shardRows
	a, b := newShardFixture(t, 0, 4, 2), newShardFixture(t, second, 4, 2)
	both := []engine.Dataset{filesDataset(a.indexURL()), filesDataset(b.dir)}
	train, _ := engine.Concat(both...).Split(0.5, 1, nil)
	weights := slices.Repeat([]float64{1, 0}, 2*shardRows)
	sets := map[string]engine.Dataset{
		"mix":       engine.Mix(both, []float64{1, 1}, 0),
		"split":     train,
		"weighted":  both[1].Weighted(weights, 1000),
		"backwards": both[1].Select([]int{63, 40, 20, 17, 3}),
	}
	cfg := withSkipBad(2*shardRows, engine.Config{BatchSize: 4, Order: "streaming"})
	before := map[string]epochResult{}
	for name, d := range sets {
		before[name] = runEpoch(t, d, cfg, 0, 0)
	}
	a.deleteShards(t, 2)
	b.deleteShards(t, 1)
	for name, d := range sets {
		got := runEpoch(t, d, cfg, 0, 0)
		was, is := before[name].ids(), got.ids()
		checkReplacements(t, before[name], got, 2, second/shardRows+1)
		for k := range is {
			if !slices.Contains(was, is[k]) || (is[k] < second) != (was[k] < second) {
				t.Errorf("%s: row %d replaces %d, want a selected row from the same source", name, is[k], was[k])
			}
		}
		if !slices.Equal(got.sources, before[name].sources) {
			t.Errorf("%s: the sources are %v, and were %v", name, got.sources, before[name].sources)
		}
	}
}

// The shard that supplies replacement rows for a missing shard is downloaded only a few times. If the cache didn't
// know that this shard is still needed, it would evict it whenever another lane needs space.
func TestMissingShardDoesNotThrashCache(t *testing.T) {
	long.Test(t)
	l := newShardFixture(t, 0, 48, 2048)
	info, err := os.Stat(filepath.Join(l.dir, shardName(0)))
	if err != nil {
		t.Fatal(err)
	}
	cfg := withSkipBad(shardRows, engine.Config{BatchSize: 12, Order: "interleaved:12", Workers: 1, Prefetch: 1})
	before := runEpoch(t, filesDataset(l.dir), cfg, 0, 0)
	lost := before.steps[len(before.steps)/2][0] / shardRows
	l.deleteShards(t, lost)
	cfg.CacheSize = 20 * info.Size()
	others := checkReplacements(t, before, runEpoch(t, filesDataset(l.indexURL()), cfg, 0, 0), lost)
	downloads := l.server.Bytes(shardName(others[0]/shardRows)) / info.Size()
	if tries := len(l.server.Requests(shardName(lost))); downloads > 4 || tries > 30 {
		t.Errorf("the replacements were downloaded %d times, after %d requests for the lost shard", downloads, tries)
	}
}

func TestMissingShardWithPackingOrBucketing(t *testing.T) {
	l := newShardFixture(t, shardRows, 4, 2) // no id equals the padding value
	cfg := withSkipBad(shardRows, engine.Config{BatchSize: 1, Order: "sequential"})
	packing := engine.Packing{Length: 8}
	before := runEpoch(t, filesDataset(l.dir).Pack(packing), cfg, 0, 0)
	l.deleteShards(t, 0)
	isLost := func(token int) bool { return token/shardRows == 1 }
	for _, path := range l.paths() {
		got := runEpoch(t, filesDataset(path).Pack(packing), cfg, 0, 0)
		if got.err != nil || len(got.steps) != len(before.steps) || len(got.warnings) != 1 || slices.ContainsFunc(got.ids(), isLost) {
			t.Fatalf("%s: got error %v and %+v, want %d steps, one warning and no deleted tokens", path, got.err, got, len(before.steps))
		}
		for k, row := range before.steps {
			if !isLost(row[0]) && !slices.Equal(got.steps[k], row) {
				t.Errorf("%s: row %d is %v, and was %v", path, k, got.steps[k], row)
			}
		}
	}
	for says, d := range map[string]engine.Dataset{
		"bucket":                   filesDataset(l.indexURL()).Bucket(16, ""),
		"requires the row lengths": filesDataset(l.indexURL()).Select([]int{1, 20, 40}).Pack(packing),
	} {
		if err := runEpoch(t, d, cfg, 0, 0).err; err == nil || !strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), shardName(0)) {
			t.Errorf("error = %v, want the shard's name and %q", err, says)
		}
	}
}
