package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
)

// dailyFiles is a directory with a JSON Lines file for each day. Row i of day d has the ID 100·d + i.
type dailyFiles struct {
	t        *testing.T
	dir      string
	warnings []string
}

func newDailyFiles(t *testing.T, rowsPerDay int, days ...int) *dailyFiles {
	d := &dailyFiles{t: t, dir: t.TempDir()}
	for _, day := range days {
		d.add(day, rowsPerDay)
	}
	return d
}

func (d *dailyFiles) path(day int) string {
	return filepath.Join(d.dir, fmt.Sprintf("2026.03.%02d.jsonl", day))
}

func (d *dailyFiles) write(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o666); err != nil {
		d.t.Fatal(err)
	}
}

func (d *dailyFiles) add(day, rows int) {
	text := ""
	for _, id := range idsOfDays(rows, day) {
		text += fmt.Sprintf(`{"id": %d}`+"\n", id)
	}
	d.write(d.path(day), text)
}

func (d *dailyFiles) remove(day int) {
	if err := os.Remove(d.path(day)); err != nil {
		d.t.Fatal(err)
	}
}

func (d *dailyFiles) dataset() engine.Dataset { return engine.Files(d.dir, storage.Options{}) }

func idsOfDays(rowsPerDay int, days ...int) (ids []int) {
	for _, day := range days {
		for i := range rowsPerDay {
			ids = append(ids, 100*day+i)
		}
	}
	return ids
}

func sortedIDs(steps ...[]int) []int { return slices.Sorted(slices.Values(slices.Concat(steps...))) }

// allowing returns cfg with AllowChanges, and collects its warnings.
func (d *dailyFiles) allowing(cfg engine.Config) engine.Config {
	cfg.AllowChanges, cfg.Warn = true, func(text string) { d.warnings = append(d.warnings, text) }
	return cfg
}

func (d *dailyFiles) checkWarned(want string) {
	d.t.Helper()
	if !strings.Contains(strings.Join(d.warnings, "\n"), want) {
		d.t.Errorf("the warnings are %q, want one with %q", d.warnings, want)
	}
}

func resumeError(t *testing.T, d engine.Dataset, cfg engine.Config, c sampler.Cursor) error {
	_, _, err := openDataset(t, d, cfg).Resume(c)
	return err
}

func TestInterruptedEpochFinishesOnOldFiles(t *testing.T) {
	for name, cfg := range map[string]engine.Config{
		"shuffled":        {GlobalBatch: 4, World: 2},
		"accumulation":    {GlobalBatch: 8, Accumulation: 2}, // the cursors are in the middle of an optimizer step
		"interleaved":     {GlobalBatch: 4, Order: "interleaved"},
		"streaming:auto":  {GlobalBatch: 4, Order: engine.StreamingAuto},
		"explicit format": {GlobalBatch: 4, Options: storage.Options{Format: "json"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDailyFiles(t, 16, 1, 2)
			want, cursors := runSteps(t, d.dataset(), cfg, sampler.Cursor{}, 8)
			d.add(3, 16)
			checkErrorContains(t, resumeError(t, d.dataset(), cfg, cursors[0]), "3 instead of 2", "Config.AllowChanges")
			got, later := runSteps(t, d.dataset(), d.allowing(cfg), cursors[0], 7+12)
			if !reflect.DeepEqual(got[:7], want[1:]) || !slices.Equal(sortedIDs(got[7:]...), idsOfDays(16, 1, 2, 3)) {
				t.Fatalf("the steps are %v, want %v and then an epoch of all three days", got, want[1:])
			}
			d.checkWarned("epoch 0 finishes on the 32 old rows, and the next epoch reads all 48")
			if again, _ := runSteps(t, d.dataset(), d.allowing(cfg), later[1], 17); !reflect.DeepEqual(again, got[2:]) {
				t.Errorf("a second resume in that epoch gives %v, want %v", again, got[2:])
			}
			if again, _ := runSteps(t, d.dataset(), cfg, later[8], 10); !reflect.DeepEqual(again, got[9:]) {
				t.Errorf("a resume in the next epoch, without AllowChanges, gives %v, want %v", again, got[9:])
			}
		})
	}
}

func TestStepsFollowsTheEpochAfterFilesWereAdded(t *testing.T) {
	d, cfg := newDailyFiles(t, 8, 1), engine.Config{BatchSize: 4}
	cursor := openDataset(t, d.dataset(), cfg).Cursor(batch.Step{Epoch: 3})
	d.add(2, 8)
	p := openDataset(t, d.dataset(), d.allowing(cfg))
	var got []int
	for _, err := range p.From(t.Context(), cursor, 5) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, p.Steps())
	}
	if want := []int{2, 4, 4, 4, 4}; !slices.Equal(got, want) {
		t.Errorf("Steps after each batch = %v, want %v", got, want)
	}
}

func TestRolledFilesEndTheSavedEpoch(t *testing.T) {
	for _, newRows := range []int{4, 8, 12} {
		for _, savedSteps := range []int{2, 6} { // 6 is the end of the epoch
			d, cfg := newDailyFiles(t, 8, 1, 2, 3), engine.Config{BatchSize: 4}
			_, cursors := runSteps(t, d.dataset(), cfg, sampler.Cursor{}, savedSteps)
			d.remove(1)
			d.add(4, newRows)
			checkErrorContains(t, resumeError(t, d.dataset(), cfg, cursors[savedSteps-1]), "have changed", "Config.AllowChanges")
			got, later := runSteps(t, d.dataset(), d.allowing(cfg), cursors[savedSteps-1], 4+newRows/4)
			if want := append(idsOfDays(8, 2, 3), idsOfDays(newRows, 4)...); !slices.Equal(sortedIDs(got...), want) || later[0].Epoch != 1 {
				t.Errorf("the run continues in epoch %d with %v, want epoch 1 with %v", later[0].Epoch, got, want)
			}
			if savedSteps == 2 {
				d.checkWarned("the rest of epoch 0 is skipped")
			} else if d.warnings != nil {
				t.Errorf("new files between epochs give the warnings %q, want none", d.warnings)
			}
		}
	}
}

func TestConvertedFilesKeepThePosition(t *testing.T) {
	other := newSourceDir(t, "code", 1, 20)
	for name, derive := range map[string]func(engine.Dataset) engine.Dataset{
		"plain": func(d engine.Dataset) engine.Dataset { return d },
		"split": func(d engine.Dataset) engine.Dataset { some, _ := d.Split(0.75, 0, nil); return some },
		"mixture": func(d engine.Dataset) engine.Dataset {
			return mixNamed(0, other.withWeight(1), engine.Source{Name: "days", Data: d, Weight: 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, cfg := newDailyFiles(t, 8, 1, 2), engine.Config{BatchSize: 2}
			want, cursors := runSteps(t, derive(d.dataset()), cfg, sampler.Cursor{}, 12)
			for _, day := range []int{1, 2} {
				d.remove(day)
				d.write(strings.TrimSuffix(d.path(day), "jsonl")+"csv", "id\n"+strings.ReplaceAll(strings.Trim(fmt.Sprint(idsOfDays(8, day)), "[]"), " ", "\n"))
			}
			checkErrorContains(t, resumeError(t, derive(d.dataset()), cfg, cursors[1]), "sizes of the files differ", "Config.AllowChanges")
			got, later := runSteps(t, derive(d.dataset()), d.allowing(cfg), cursors[1], 10)
			if !reflect.DeepEqual(got, want[2:]) {
				t.Errorf("the steps are %v, want %v", got, want[2:])
			}
			d.checkWarned("the run keeps its position")
			runSteps(t, derive(d.dataset()), cfg, later[0], 1) // the new cursor describes the new files
		})
	}
}

// The error's advice is to restrict the dataset to its original files.
func TestSelectionRefusesOtherFilesOfEqualLength(t *testing.T) {
	weights := slices.Repeat([]float64{1}, 16)
	for name, derive := range map[string]func(engine.Dataset, *engine.Config) engine.Dataset{
		"split": func(d engine.Dataset, _ *engine.Config) engine.Dataset {
			some, _ := d.Split(0.5, 0, nil)
			return some
		},
		"weighted": func(d engine.Dataset, _ *engine.Config) engine.Dataset { return d.Weighted(weights, 8) },
		"Config.Select": func(d engine.Dataset, cfg *engine.Config) engine.Dataset {
			cfg.Select = []int{0, 3, 5, 7, 9, 11, 13, 15}
			return d
		},
		"split in a mixture": func(d engine.Dataset, _ *engine.Config) engine.Dataset {
			some, _ := d.Split(0.5, 0, nil)
			return engine.Mix([]engine.Dataset{some}, []float64{1}, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, cfg := newDailyFiles(t, 8, 1, 2, 3), engine.Config{BatchSize: 4, AllowChanges: true}
			days := func(pattern string) engine.Dataset {
				return derive(engine.Files(filepath.Join(d.dir, "*"+pattern+".jsonl"), storage.Options{}), &cfg)
			}
			original, rolled := days("[12]"), days("[23]")
			want, cursors := runSteps(t, original, cfg, sampler.Cursor{}, 4)
			checkErrorContains(t, resumeError(t, rolled, cfg, cursors[1]), "would apply to different rows", "its original files")
			if got, _ := runSteps(t, original, cfg, cursors[1], 2); !reflect.DeepEqual(got, want[2:]) {
				t.Errorf("the steps are %v, want %v", got, want[2:])
			}
		})
	}
}

func TestResumeComparesConfigSelect(t *testing.T) {
	open := func(rows ...int) *engine.Pipeline {
		return newPipeline(t, rowsWithDamage{}, engine.Config{Select: rows})
	}
	cursor := open(0, 1, 2).Cursor(batch.Step{})
	_, _, err := open(0, 1, 3).Resume(cursor)
	checkErrorContains(t, err, "Config.Select lists different rows", "restore the original selection")
	if _, skip, err := open(0, 1, 2).Resume(cursor); skip != 1 || err != nil {
		t.Errorf("with the original selection, Resume returns step %d and %v, want step 1", skip, err)
	}
}

func TestCustomSamplerOnChangedFiles(t *testing.T) {
	d := newDailyFiles(t, 8, 1, 2)
	cfg := engine.Config{BatchSize: 4, Sampler: func([]int) (sampler.Order, error) { return sampler.Torch(16), nil }}
	_, cursors := runSteps(t, d.dataset(), cfg, sampler.Cursor{}, 4)
	d.remove(1)
	d.add(3, 8)
	checkErrorContains(t, resumeError(t, d.dataset(), cfg, cursors[3]), "have changed", "Config.AllowChanges")
	checkErrorContains(t, resumeError(t, d.dataset(), d.allowing(cfg), cursors[1]), "start epoch 1 without the saved state")
	got, _ := runSteps(t, d.dataset(), d.allowing(cfg), cursors[3], 4)
	if want := readBatchIDs(t, openDataset(t, d.dataset(), cfg), 1, 0); !slices.Equal(sortedIDs(got...), sortedIDs(want...)) {
		t.Errorf("the next epoch is %v, want the rows of %v", got, want)
	}
}

func TestNewFilesMustNotRenumberCategories(t *testing.T) {
	d := newDailyFiles(t, 0)
	d.write(d.path(1), `{"id": 1, "city": "Bern"}`+"\n"+`{"id": 2, "city": "Oslo"}`)
	cfg := engine.Config{BatchSize: 2, AllowChanges: true, Options: storage.Options{Types: map[string]string{"city": "category"}}}
	_, cursors := runSteps(t, d.dataset(), cfg, sampler.Cursor{}, 1)
	d.write(d.path(2), `{"id": 3, "city": "Rome"}`)
	runSteps(t, d.dataset(), cfg, cursors[0], 1)
	d.write(d.path(3), `{"id": 4, "city": "Lima"}`)
	checkErrorContains(t, resumeError(t, d.dataset(), cfg, cursors[0]), `column "city"`, "Options.Categories")
	cfg.Categories = map[string][]string{"city": {"Bern", "Oslo", "Rome", "Lima"}}
	if got, _ := runSteps(t, d.dataset(), cfg, cursors[0], 2); !slices.Equal(sortedIDs(got...), []int{1, 2, 3, 4}) {
		t.Errorf("with the names listed, the next epoch is %v, want all four rows", got)
	}
}

// In a mixture, a source with appended files finishes its old rows first, and one with other files restarts. Either way,
// the other source continues, and Consumed counts each source once.
func TestMixtureSourceWithDailyFiles(t *testing.T) {
	other := newSourceDir(t, "code", 1, 200)
	for _, mix := range []func(int, ...engine.Source) engine.Dataset{mixNamed, mixUnnamed} {
		d, cfg := newDailyFiles(t, 8, 1, 2), engine.Config{BatchSize: 2}
		var cursor sampler.Cursor
		var others []int
		read := func(cfg engine.Config, n int) (days []int) {
			steps, cursors := runSteps(t, mix(400, engine.Source{Name: "days", Data: d.dataset(), Weight: 1}, other.withWeight(1)), cfg, cursor, n)
			cursor = cursors[n-1]
			ids := sortedIDs(steps...)
			end, _ := slices.BinarySearch(ids, idsPerSource)
			others = append(others, ids[end:]...)
			return ids[:end]
		}
		first := read(cfg, 4)
		d.add(3, 8)
		if got := sortedIDs(first, read(d.allowing(cfg), 20)); !slices.Equal(got, idsOfDays(8, 1, 2, 3)) {
			t.Errorf("after a day was added, the first pass is %v, want each row once", got)
		}
		read(cfg, 4)
		for day := 4; day <= 5; day++ {
			d.remove(day - 3)
			d.add(day, 8)
			if got := read(d.allowing(cfg), 24); !slices.Equal(got, idsOfDays(8, day-2, day-1, day)) {
				t.Errorf("after the days have rolled, the source gives %v, want each row once", got)
			}
			read(cfg, 4)
		}
		d.checkWarned("the source restarts from its first row")
		consumed, err := engine.Consumed(cursor)
		if err != nil || len(consumed) != 2 || consumed[0].Rows != 84 || consumed[1].Rows != 84 || len(slices.Compact(sortedIDs(others))) != 84 {
			t.Errorf("Consumed = %+v, %v, and the other source gave %v; want 84 distinct rows from it, and as many from the first", consumed, err, others)
		}
	}
}

func TestSwappedSourcesWithEqualPathsAreRefused(t *testing.T) {
	a, b := newSourceDir(t, "shards", 0, 20), newSourceDir(t, "shards", 1, 20)
	_, cursors := runSteps(t, mixUnnamed(0, a.withWeight(1), b.withWeight(1)), engine.Config{}, sampler.Cursor{}, 3)
	checkErrorContains(t, resumeError(t, mixUnnamed(0, b.withWeight(1), a.withWeight(1)), allowChangesConfig, cursors[2]), "reordered")
}

// Remote files are compared by name and size, so a run can move between a local copy and a server.
func TestResumeOnRemoteCopyWithNewSignature(t *testing.T) {
	d := newDailyFiles(t, 8, 1, 2)
	server := testserver.Dir(t, d.dir)
	cfg := engine.Config{BatchSize: 2, Options: storage.Options{Cache: t.TempDir()}}
	url := func(day int, signature string) engine.Dataset {
		return engine.Files(server.URL+"/"+filepath.Base(d.path(day))+"?X-Amz-Signature="+signature, storage.Options{})
	}
	want, cursors := runSteps(t, engine.Files(d.path(1), storage.Options{}), cfg, sampler.Cursor{}, 4)
	_, cursors = runSteps(t, url(1, "first"), cfg, cursors[0], 1)
	if got, _ := runSteps(t, url(1, "second"), cfg, cursors[0], 2); !reflect.DeepEqual(got, want[2:]) {
		t.Errorf("the steps are %v, want %v", got, want[2:])
	}
	checkErrorContains(t, resumeError(t, url(2, "first"), cfg, cursors[0]), "the names of the files differ")
}

func TestStreamOfFloatsOnReplacedFile(t *testing.T) {
	d := newDailyFiles(t, 0)
	stream := engine.Stream(d.dir, engine.Streaming{Length: 4})
	d.write(d.path(1), strings.Repeat(`{"id": 1.5}`+"\n", 4))
	cursor := openDataset(t, stream, engine.Config{}).Cursor(batch.Step{Index: -1})
	d.write(d.path(1), strings.Repeat(`{"id": 2.5}`+"\n", 4))
	stream = engine.Stream(d.dir, engine.Streaming{Length: 4})
	checkErrorContains(t, resumeError(t, stream, engine.Config{}, cursor), "contents", "Config.AllowChanges")
	_, later := runSteps(t, stream, d.allowing(engine.Config{}), cursor, 2)
	runSteps(t, stream, engine.Config{}, later[1], 2)
}

func TestSamplerResumesFromPipelineCursor(t *testing.T) {
	p := openDataset(t, newDailyFiles(t, 8, 1).dataset(), engine.Config{})
	if at, err := p.Sampler().Resume(p.Cursor(batch.Step{Index: 2})); err != nil || at.Step != 3 {
		t.Errorf("Resume = %+v, %v, want step 3", at, err)
	}
}

// Releases before v0.13.0 stored a hash of the files of named sources in the JSON, and only warned if it changed.
func TestReleasedHashOfFilesIsStillCompared(t *testing.T) {
	web, moved := newSourceDir(t, "web", 0, 20), newSourceDir(t, "moved", 0, 20)
	moved.name = web.name
	_, cursors := runSteps(t, mixNamed(0, web.withWeight(1)), engine.Config{}, sampler.Cursor{}, 1)
	released := withoutFingerprint(cursors[0])
	released.Order = strings.Replace(released.Order, `"facts"`, `"files":{"count":1,"hash":"0123456789ab"},"facts"`, 1)
	d := newDailyFiles(t, 0)
	cfg := d.allowing(engine.Config{})
	cfg.AllowChanges = false
	runSteps(t, mixNamed(0, web.withWeight(1)), cfg, released, 1)
	d.checkWarned("resuming on the assumption that they contain the same rows")
	checkErrorContains(t, resumeError(t, mixNamed(0, moved.withWeight(1)), cfg, released), "refers to different files")
}

// The ranks and the runs of a results.Write job compare the options of their tables, which packing reopens.
func TestPackedTableHasSameOptionsInEveryRun(t *testing.T) {
	packed, seen := writeDocuments(t, 1, 5).Pack(engine.Packing{Length: 16}), map[string]bool{}
	for range 100 {
		p := openDataset(t, packed, engine.Config{})
		seen[p.Table().Origin().Options] = true
		p.Close()
	}
	if len(seen) != 1 {
		t.Errorf("the table has been opened with these options, want only one set: %v", seen)
	}
}
