package engine_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// idsPerSource is the size of each source's ID range. The IDs of source s start at s*idsPerSource.
const idsPerSource = 100_000

// sourceDir is a directory of Arrow files with consecutive row IDs, which tests use as one source of a mixture.
type sourceDir struct {
	name, dir    string
	number, rows int
}

func newSourceDir(t testing.TB, name string, number int, rowsPerFile ...int) *sourceDir {
	f := &sourceDir{name: name, dir: filepath.Join(t.TempDir(), name), number: number}
	if err := os.Mkdir(f.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, rows := range rowsPerFile {
		f.addFile(t, fmt.Sprintf("%06d.arrow", f.rows), rows)
	}
	return f
}

// addFile adds a file with the given name and number of rows. Its IDs continue where the previous file ended.
func (f *sourceDir) addFile(t testing.TB, name string, rows int) {
	t.Helper()
	column := make([]int64, rows)
	for i := range column {
		column[i] = int64(f.number*idsPerSource + f.rows + i)
	}
	f.rows += rows
	dir := filepath.Join(t.TempDir(), "one")
	w, err := write.Create(dir, write.WriterConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Values("id", column)), w.Close()); err != nil {
		t.Fatal(err)
	}
	written, _ := filepath.Glob(filepath.Join(dir, "*.arrow"))
	if err := os.Rename(written[0], filepath.Join(f.dir, name)); err != nil {
		t.Fatal(err)
	}
}

func (f *sourceDir) dataset() engine.Dataset { return engine.Files(f.dir, storage.Options{}) }

func (f *sourceDir) withWeight(weight float64) engine.Source {
	return engine.Source{Name: f.name, Data: f.dataset(), Weight: weight}
}

func mixNamed(length int, sources ...engine.Source) engine.Dataset {
	return engine.MixNamed(sources, length)
}

func mixUnnamed(length int, sources ...engine.Source) engine.Dataset {
	var sets []engine.Dataset
	var weights []float64
	for _, s := range sources {
		sets = append(sets, s.Data)
		weights = append(weights, s.Weight)
	}
	return engine.Mix(sets, weights, length)
}

// runSteps resumes d from a cursor, and reads n steps on all ranks. For each step, it returns the sorted row IDs
// without padding, and the resulting cursor after a JSON round trip.
func runSteps(t *testing.T, d engine.Dataset, cfg engine.Config, from sampler.Cursor, n int) (steps [][]int, cursors []sampler.Cursor) {
	t.Helper()
	steps, cursors = make([][]int, n), make([]sampler.Cursor, n)
	for cfg.Rank = range max(1, cfg.World) {
		p := openDataset(t, d, cfg)
		epoch, skip, err := p.Resume(from)
		if err != nil {
			t.Fatalf("Resume failed: %v", err)
		}
		i := 0
		for b, err := range p.Epochs(t.Context(), epoch, skip, epoch+n+1) {
			if err != nil {
				t.Fatalf("Epochs failed: %v", err)
			}
			steps[i] = append(steps[i], batch.Append([]int{}, b.Column("id"))[:b.Rows()]...)
			slices.Sort(steps[i])
			text, _ := json.Marshal(p.Cursor(b.Step))
			if err := json.Unmarshal(text, &cursors[i]); err != nil {
				t.Fatal(err)
			}
			if i++; i == n {
				break
			}
		}
		p.Close()
	}
	return steps, cursors
}

// repeatTracker maps each row ID to the number of times it was delivered, not counting complete passes over its
// source.
type repeatTracker map[int]int

// add records the row IDs of a step, and returns the largest number of early repeats in any source. A repeat is early
// if it occurs before all other rows of the same source were delivered.
func (c repeatTracker) add(step []int, folders []*sourceDir) (early int) {
	for _, id := range step {
		c[id]++
	}
	for _, f := range folders {
		first := f.number * idsPerSource
		least := c[first]
		for id := first; id < first+f.rows; id++ {
			least = min(least, c[id])
		}
		again := 0
		for id := first; id < first+f.rows; id++ {
			c[id] -= least
			again += max(0, c[id]-1)
		}
		early = max(early, again)
	}
	return early
}

var stageRuns = flag.Int("stage-runs", 16, "the number of random runs in TestRandomStages, with SHARDFEED_TEST_NIGHTLY=1")

// A run is resumed several times with random changes to its mixture weights, epoch length and sources, and files are
// added between epochs. No row may be repeated before its source is exhausted, and resuming with a different world
// size must yield the same steps.
func TestRandomStages(t *testing.T) {
	orders := []string{"shuffled", "interleaved", "streaming:auto", "streaming", "torch", "streaming:auto", "sequential", "streaming:3"}
	runs := long.PickNightly(t, *stageRuns, long.Pick(t, len(orders), 3))
	if testing.Short() {
		runs = len(orders)
	}
	for seed := range runs {
		order := orders[seed%len(orders)]
		t.Run(fmt.Sprint(seed, " ", order), func(t *testing.T) { checkRandomMixtureChanges(t, uint64(seed), order) })
	}
}

func checkRandomMixtureChanges(t *testing.T, seed uint64, order string) {
	random := rand.New(rand.NewPCG(seed, 38))
	var folders []*sourceDir
	for i := range 4 {
		var files []int
		for range 1 + random.IntN(1<<(i+1)) {
			files = append(files, 1+random.IntN(20))
		}
		folders = append(folders, newSourceDir(t, fmt.Sprint("source", i), i, files...))
	}
	cfg := engine.Config{Order: order, Seed: seed, GlobalBatch: 4 + random.IntN(21), Workers: 1}
	withNames, used := random.IntN(3) > 0, 1
	// If a run starts as a mixture with a plain streaming order, the slots of the global batch finish a source's
	// epoch at different times, so a few early repeats are allowed.
	slack := 0
	counts, at := repeatTracker{}, sampler.Cursor{}
	for stage := range 5 {
		var sources []engine.Source
		used = min(len(folders), used+random.IntN(3))
		for _, f := range folders[:used] {
			sources = append(sources, f.withWeight(float64(random.IntN(8))))
		}
		mix := mixUnnamed
		if withNames && stage > 0 {
			mix = mixNamed
			if stage > 1 { // when the sources are first named, they must keep their order
				random.Shuffle(used, func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })
				sources = sources[:1+random.IntN(used)]
			}
		}
		sources[0].Weight++
		data := mix(random.IntN(3)*(10+random.IntN(100)), sources...)
		if stage == 0 && used == 1 {
			data = folders[0].dataset()
		} else if stage == 0 && strings.HasPrefix(order, "streaming") && order != engine.StreamingAuto {
			slack = 2 * cfg.GlobalBatch
		}
		n := 1 + random.IntN(25)
		cfg.World, cfg.AllowChanges = 1+random.IntN(3), true
		steps, cursors := runSteps(t, data, cfg, at, n)
		for i, step := range steps {
			if early := counts.add(step, folders); early > slack {
				t.Fatalf("stage %d, step %d: %d rows were repeated early, want at most %d", stage, i, early, slack)
			}
		}
		cfg.World, cfg.AllowChanges = 1+random.IntN(4), false
		from := random.IntN(n)
		if again, _ := runSteps(t, data, cfg, cursors[from], n-from); !reflect.DeepEqual(again[:n-from-1], steps[from+1:]) {
			t.Fatalf("stage %d: a resume after step %d on %d ranks gives\n%v, want\n%v", stage, from, cfg.World, again, steps[from+1:])
		}
		at = cursors[n-1]
		// Sometimes, finish the epoch and add a file to one source.
		if left := openDataset(t, data, cfg).Steps() - at.Step; left > 0 && random.IntN(2) == 0 && slack == 0 {
			steps, cursors = runSteps(t, data, cfg, at, left)
			if early := counts.add(slices.Concat(steps...), folders); early > 0 {
				t.Fatalf("stage %d: %d rows were repeated early at the epoch's end, want 0", stage, early)
			}
			at = cursors[left-1]
			f := folders[random.IntN(used)]
			f.addFile(t, fmt.Sprintf("%06d.arrow", f.rows), 1+random.IntN(20))
		}
	}
}

func countRowsPerSource(steps [][]int) map[int]int {
	shares := map[int]int{}
	for _, id := range slices.Concat(steps...) {
		shares[id/idsPerSource]++
	}
	return shares
}

// After resuming with new mixture weights, the batches follow the new weights, and each source continues with the
// same sequence of rows as in an unchanged run.
func TestResumeWithNewMixtureWeights(t *testing.T) {
	web, code := newSourceDir(t, "web", 0, 500, 500), newSourceDir(t, "code", 1, 500, 500)
	cfg := engine.Config{BatchSize: 10, AllowChanges: true}
	whole, _ := runSteps(t, mixUnnamed(0, web.withWeight(7), code.withWeight(3)), engine.Config{}, sampler.Cursor{}, 2000)
	before, cursors := runSteps(t, mixUnnamed(0, web.withWeight(7), code.withWeight(3)), cfg, sampler.Cursor{}, 20)
	after, _ := runSteps(t, mixUnnamed(0, web.withWeight(1), code.withWeight(9)), cfg, cursors[19], 30)
	if shares := countRowsPerSource(after); !maps.Equal(shares, map[int]int{0: 30, 1: 270}) {
		t.Errorf("rows per source after resuming with new weights = %v, want map[0:30 1:270]", shares)
	}
	var want []int
	for source, n := range []int{140 + 30, 60 + 270} {
		own := slices.DeleteFunc(slices.Concat(whole...), func(id int) bool { return id/idsPerSource != source })
		want = append(want, own[:n]...)
	}
	got := slices.Concat(slices.Concat(before, after)...)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("sorted rows of the resumed run =\n%v, want\n%v", got, want)
	}
}

// When the weight of a nested mixture changes on resume, its sources continue without repeating rows early, even
// though a new run with that weight would choose different lanes.
func TestResumeWithNewWeightForNestedMixture(t *testing.T) {
	files := slices.Repeat([]int{20}, 12)
	folders := []*sourceDir{newSourceDir(t, "web", 0, files...), newSourceDir(t, "books", 1, files...), newSourceDir(t, "code", 2, files...)}
	outer := func(weight float64) engine.Dataset {
		inner := engine.Source{Name: "text", Data: mixUnnamed(96, folders[0].withWeight(1), folders[1].withWeight(1)), Weight: weight}
		return mixNamed(0, inner, folders[2].withWeight(1))
	}
	cfg := engine.Config{Order: engine.StreamingAuto, BatchSize: 16, AllowChanges: true}
	before, cursors := runSteps(t, outer(9), cfg, sampler.Cursor{}, 8)
	after, _ := runSteps(t, outer(0.5), cfg, cursors[7], 50)
	if early := (repeatTracker{}).add(slices.Concat(slices.Concat(before, after)...), folders[:2]); early > 0 {
		t.Errorf("resuming with new weights repeated %d rows early, want 0", early)
	}
}

// A run that was saved with a single dataset can resume as a mixture. The saved position is applied to the source of
// the same size, wherever it is listed. Resume warns if several sources match.
func TestResumeSingleDatasetAsMixture(t *testing.T) {
	web, code, twin := newSourceDir(t, "web", 0, 20, 20), newSourceDir(t, "code", 1, 70), newSourceDir(t, "twin", 2, 20, 20)
	cfg := engine.Config{BatchSize: 5, AllowChanges: true}
	var warnings []string
	cfg.Warn = func(w string) { warnings = append(warnings, w) }
	before, cursors := runSteps(t, web.dataset(), cfg, sampler.Cursor{}, 3)
	after, _ := runSteps(t, mixNamed(0, code.withWeight(1), web.withWeight(1)), cfg, cursors[2], 50)
	counts := repeatTracker{}
	for i, step := range slices.Concat(before, after) {
		if early := counts.add(step, []*sourceDir{web, code}); early > 0 || warnings != nil {
			t.Fatalf("step %d: %d rows were repeated early with warnings %q, want no repeats or warnings", i, early, warnings)
		}
	}
	withTwin := mixNamed(0, twin.withWeight(1), web.withWeight(1))
	after, _ = runSteps(t, withTwin, cfg, cursors[2], 50)
	counts = repeatTracker{}
	for i, step := range slices.Concat(before, after) {
		if early := counts.add(step, []*sourceDir{web, twin}); early > 0 || warnings != nil {
			t.Fatalf("step %d beside a source of equal size: %d rows were repeated early with warnings %q, want none", i, early, warnings)
		}
	}
	runSteps(t, withTwin, cfg, withoutFingerprint(cursors[2]), 1)
	if len(warnings) != 1 || !strings.Contains(warnings[0], `source "twin" is assumed to be that dataset`) {
		t.Errorf("resuming with two sources of the saved size warned %q, want one warning that twin is assumed to be the saved dataset",
			warnings)
	}
}

func TestResumeWithDifferentEpochLength(t *testing.T) {
	web, code := newSourceDir(t, "web", 0, 100), newSourceDir(t, "code", 1, 100)
	cfg := engine.Config{BatchSize: 10, AllowChanges: true}
	_, cursors := runSteps(t, mixUnnamed(100, web.withWeight(1), code.withWeight(1)), cfg, sampler.Cursor{}, 10)
	for _, c := range []struct{ saved, length, epoch, skip int }{{6, 200, 0, 6}, {6, 61, 0, 6}, {6, 60, 1, 0}, {6, 30, 1, 0}, {10, 200, 1, 0}} {
		epoch, skip, err := openDataset(t, mixUnnamed(c.length, web.withWeight(1), code.withWeight(1)), cfg).Resume(cursors[c.saved-1])
		if err != nil || epoch != c.epoch || skip != c.skip {
			t.Errorf("Resume after %d steps with length %d = epoch %d, skip %d, %v; want %d, %d, nil",
				c.saved, c.length, epoch, skip, err, c.epoch, c.skip)
		}
	}
}

// If a cursor is incompatible with the dataset or the configuration, Resume returns an error that describes the
// difference, and leaves the pipeline unchanged.
func TestResumeRejectsIncompatibleChanges(t *testing.T) {
	web, code, math := newSourceDir(t, "web", 0, 40, 40), newSourceDir(t, "code", 1, 40, 40), newSourceDir(t, "math", 2, 30)
	other, alike := newSourceDir(t, "books", 3, 50, 30), newSourceDir(t, "papers", 4, 40, 40)
	as := func(name string, d engine.Dataset) engine.Source {
		return engine.Source{Name: name, Data: d, Weight: 1}
	}
	withNames, plain := mixNamed(0, web.withWeight(1), code.withWeight(1)), mixUnnamed(0, web.withWeight(1), code.withWeight(1))
	dropFingerprint := func(c *sampler.Cursor) { *c = withoutFingerprint(*c) }
	future := func(old, new string) func(*sampler.Cursor) {
		return func(c *sampler.Cursor) { c.Order = strings.Replace(c.Order, old, new, 1) }
	}
	for _, c := range []struct {
		then, now engine.Dataset
		cfg       engine.Config // the configuration when resuming
		edit      func(*sampler.Cursor)
		want      []string
	}{
		{then: plain, now: mixUnnamed(0, web.withWeight(3), code.withWeight(1)), want: []string{"weights changed from [0.5 0.5] to [0.75 0.25]", "Config.AllowChanges"}},
		{then: plain, now: mixUnnamed(99, web.withWeight(1), code.withWeight(1)), want: []string{"length changed from 160 to 99", "Config.AllowChanges"}},
		{then: withNames, now: mixNamed(0, math.withWeight(1), web.withWeight(1)), want: []string{`source "math" was added`, `source "code" was removed`, "Config.AllowChanges"}},
		{then: withNames, now: mixNamed(0, code.withWeight(1), web.withWeight(1)), want: []string{"order of the sources has changed", "Config.AllowChanges"}},
		{then: web.dataset(), now: plain, want: []string{"from a single source to a mixture", "Config.AllowChanges"}},
		{then: web.dataset(), now: mixUnnamed(0, math.withWeight(1), web.withWeight(1)), cfg: allowChangesConfig, want: []string{"move that source to the front"}},
		{then: plain, now: web.dataset(), cfg: allowChangesConfig, want: []string{"saved with a mixture"}},
		{then: plain, now: mixUnnamed(0, web.withWeight(1)), cfg: allowChangesConfig, want: []string{"unnamed sources cannot be removed"}},
		{then: plain, now: mixUnnamed(0, code.withWeight(1), web.withWeight(1)), cfg: allowChangesConfig, want: []string{"source 0 now refers to the data that was saved as source 1"}},
		{then: plain, now: mixUnnamed(0, web.withWeight(1), other.withWeight(1), code.withWeight(1)), cfg: allowChangesConfig, want: []string{"source 1 is now source 2"}},
		{then: withNames, now: mixNamed(0, as("web", code.dataset()), as("code", web.dataset())), cfg: allowChangesConfig, want: []string{`source "web" now refers to the data that was saved as source "code"`}},
		{then: withNames, now: mixNamed(0, web.withWeight(1), as("code", math.dataset())), want: []string{`files of source "code" have changed`, "1 instead of 2", "Config.AllowChanges"}},
		{then: withNames, now: mixNamed(0, web.withWeight(1), as("code", math.dataset())), cfg: allowChangesConfig, edit: dropFingerprint, want: []string{`source "code" has changed since`, "80 rows", "30 rows"}},
		{then: withNames, now: mixNamed(0, web.withWeight(1), as("code", other.dataset())), want: []string{`files of source "code" have changed`, "sizes", "Config.AllowChanges"}},
		{then: withNames, now: mixNamed(0, web.withWeight(1), as("code", alike.dataset())), want: []string{`files of source "code" have changed`, "contents", "Config.AllowChanges"}},
		{then: withNames, now: mixNamed(0, web.withWeight(1), as("code", code.dataset().Select([]int{1, 2}))), cfg: allowChangesConfig, want: []string{`source "code" has changed since`, "a selection of 2"}},
		{then: withNames, now: withNames, cfg: engine.Config{AllowChanges: true, Seed: 1}, want: []string{"seed changed from 0 to 1"}},
		{then: withNames, now: withNames, cfg: engine.Config{AllowChanges: true, Order: "torch"}, want: []string{"keyed/1(80) to torch/2(80)"}},
		{then: withNames, now: withNames, edit: future("files/1", "files/3"), want: []string{"newer version", "files/3"}},
		{then: withNames, now: withNames, edit: future("files/1(", "files/1(x"), want: []string{"corrupt", "fingerprint"}},
		{then: withNames, now: withNames, edit: future("course/1", "course/2"), want: []string{"newer version", "course/2"}},
		{then: withNames, now: withNames, edit: future(`"stages"`, `"ramps":1,"stages"`), want: []string{"newer version", "ramps"}},
		{then: withNames, now: withNames, edit: future(`[1,1]`, `[2,1]`), want: []string{"corrupt", "source 2"}},
		{then: plain, now: plain, cfg: allowChangesConfig, edit: future("mixture/1", "mixture/2"), want: []string{"newer version", "mixture/2"}},
	} {
		_, cursors := runSteps(t, c.then, engine.Config{}, sampler.Cursor{}, 3)
		if c.edit != nil {
			c.edit(&cursors[2])
		}
		p := openDataset(t, c.now, c.cfg)
		before := p.Cursor(batch.Step{})
		_, _, err := p.Resume(cursors[2])
		for _, want := range c.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Resume returned error %v, want one containing %q", err, want)
			}
		}
		if p.Cursor(batch.Step{}) != before {
			t.Errorf("Cursor after Resume failed with %v = %+v, want the unchanged %+v", err, p.Cursor(batch.Step{}), before)
		}
	}
}

// withoutFingerprint returns c as a release before v0.13.0 would have saved it.
func withoutFingerprint(c sampler.Cursor) sampler.Cursor {
	c.Order = fingerprint.Trim(c.Order)
	return c
}

var allowChangesConfig = engine.Config{AllowChanges: true}

func TestResumeAfterAddingFiles(t *testing.T) {
	same := func(d engine.Dataset) engine.Dataset { return d }
	other := newSourceDir(t, "code", 1, 20)
	inMixture := func(d engine.Dataset) engine.Dataset {
		return mixNamed(20, engine.Source{Name: "web", Data: d, Weight: 1}, other.withWeight(1))
	}
	split := func(d engine.Dataset) engine.Dataset { some, _ := d.Split(0.5, 0, nil); return some }
	for name, c := range map[string]struct {
		of     func(engine.Dataset) engine.Dataset
		file   string
		midway bool
		cfg    engine.Config
		refuse bool // whether to resume without AllowChanges
		old    bool // whether the cursor lacks a fingerprint, as before v0.13.0
		rows   int  // expected number of rows in the next epoch
		want   string
	}{
		"plain":               {of: same, rows: 50},
		"sorts first":         {of: same, file: "+.arrow", rows: 50},
		"concat":              {of: func(d engine.Dataset) engine.Dataset { return engine.Concat(d, split(other.dataset())) }, rows: 60},
		"mixture":             {of: inMixture, rows: 20},
		"no consent":          {of: same, refuse: true, want: "(the number of files is 3 instead of 2); to resume with these changes, set Config.AllowChanges"},
		"old, no consent":     {of: same, old: true, refuse: true, want: "grown by 10 rows (saved: [40 rows], current: [50 rows]); to resume with these changes, set Config.AllowChanges"},
		"old, midway":         {of: same, old: true, midway: true, want: "only between epochs"},
		"old mixture, midway": {of: inMixture, old: true, midway: true, want: "only between epochs"},
		"mixture, first":      {of: inMixture, file: "+.arrow", rows: 20},
		"concat, midway":      {of: func(d engine.Dataset) engine.Dataset { return engine.Concat(other.dataset(), d) }, midway: true, want: "different dataset"},
		"split":               {of: split, want: "as a separate source"},
		"split in mixture":    {of: func(d engine.Dataset) engine.Dataset { return inMixture(split(d)) }, want: "as a separate source"},
		"Config.Select":       {of: same, cfg: engine.Config{Select: []int{1, 2, 30}, Order: engine.StreamingAuto}, want: "as a separate source"},
		"select":              {of: func(d engine.Dataset) engine.Dataset { return d.Select([]int{1, 2, 3, 5, 8, 13, 21}) }, want: "as a separate source"},
	} {
		t.Run(name, func(t *testing.T) {
			web, cfg := newSourceDir(t, "web", 0, 20, 20), c.cfg
			cfg.BatchSize, cfg.AllowChanges = 5, !c.refuse
			first := openDataset(t, c.of(web.dataset()), cfg)
			saved := first.Cursor(batch.Step{Index: first.Steps() - 1})
			if c.midway {
				saved.Step--
			}
			if c.old {
				saved = withoutFingerprint(saved)
			}
			web.addFile(t, cmp.Or(c.file, "9.arrow"), 10)
			second := openDataset(t, c.of(web.dataset()), cfg)
			epoch, skip, err := second.Resume(saved)
			if c.want != "" {
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("Resume returned error %v, want one containing %q", err, c.want)
				}
				return
			}
			rows := slices.Compact(slices.Sorted(slices.Values(slices.Concat(readBatchIDs(t, second, epoch, skip)...))))
			if err != nil || epoch != 1 || len(rows) != c.rows {
				t.Errorf("Resume gave epoch %d with %d distinct rows and error %v, want epoch 1 with %d rows and no error",
					epoch, len(rows), err, c.rows)
			}
		})
	}
}

// If a named source has moved to another directory, the run resumes with the same rows. It warns about the move only
// if the cursor has no fingerprint.
func TestResumeWithMovedSource(t *testing.T) {
	web, code, moved := newSourceDir(t, "web", 0, 50), newSourceDir(t, "code", 1, 20, 30), newSourceDir(t, "moved", 1, 20, 30)
	want, cursors := runSteps(t, mixNamed(0, web.withWeight(1), code.withWeight(1)), engine.Config{}, sampler.Cursor{}, 20)
	moved.name = code.name
	var cfg engine.Config
	var warnings []string
	cfg.Warn = func(w string) { warnings = append(warnings, w) }
	got, _ := runSteps(t, mixNamed(0, web.withWeight(1), moved.withWeight(1)), cfg, cursors[4], 15)
	if !reflect.DeepEqual(got, want[5:]) || warnings != nil {
		t.Errorf("resuming with a moved source gave steps %v and warnings %q, want %v and no warning", got, warnings, want[5:])
	}
	got, _ = runSteps(t, mixNamed(0, web.withWeight(1), moved.withWeight(1)), cfg, withoutFingerprint(cursors[4]), 15)
	if !reflect.DeepEqual(got, want[5:]) || len(warnings) != 1 || !strings.Contains(warnings[0], "to moved since") {
		t.Errorf("resuming with a moved source gave steps %v and warnings %q, want %v and one warning about the move",
			got, warnings, want[5:])
	}
}

// When Resume is called several times on one pipeline, only the latest cursor takes effect. The zero Cursor restores
// the initial state.
func TestRepeatedResumeUsesLatestCursor(t *testing.T) {
	web, code := newSourceDir(t, "web", 0, 50), newSourceDir(t, "code", 1, 50)
	cfg := engine.Config{BatchSize: 4, AllowChanges: true}
	_, cursors := runSteps(t, mixNamed(0, web.withWeight(1), code.withWeight(4)), cfg, sampler.Cursor{}, 9)
	p := openDataset(t, mixNamed(0, web.withWeight(1), code.withWeight(1)), cfg)
	after := func(c sampler.Cursor) [][]int {
		if _, _, err := p.Resume(c); err != nil {
			t.Fatalf("Resume failed: %v", err)
		}
		return readBatchIDs(t, p, 1, 0)
	}
	fresh, late := readBatchIDs(t, p, 1, 0), after(cursors[8])
	if got := after(cursors[2]); reflect.DeepEqual(got, late) {
		t.Errorf("epoch 1 after Resume from step 3 = %v, want different rows than after Resume from step 9", got)
	}
	if got := after(cursors[8]); !reflect.DeepEqual(got, late) {
		t.Errorf("epoch 1 after a second Resume from step 9 = %v, want %v", got, late)
	}
	if got := after(sampler.Cursor{}); !reflect.DeepEqual(got, fresh) {
		t.Errorf("epoch 1 after Resume from the zero cursor = %v, want %v", got, fresh)
	}
}
