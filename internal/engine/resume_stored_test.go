package engine_test

import (
	"encoding/json"
	"flag"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

var recordRunStates = flag.Bool("record-run-states", false, "write "+runStatesFile+", which must not change after a release")

const runStatesFile = "testdata/runstates.jsonl"

// storedRunState is one entry in the golden file: a saved cursor, and the row IDs expected after resuming from it.
type storedRunState struct {
	Order  string
	Cursor sampler.Cursor
	Steps  [][]int
}

func loadStoredRunStates(t testing.TB) (all []storedRunState) {
	text, err := os.ReadFile(runStatesFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		all = append(all, storedRunState{})
		if err := json.Unmarshal([]byte(line), &all[len(all)-1]); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// Resuming from each cursor in the golden file yields the recorded rows. The cursors come from runs that started with
// a single dataset, and then changed their sources three times.
func TestResumeFromGoldenCursors(t *testing.T) {
	var recorded []byte
	for i, order := range []string{"shuffled", "streaming", "streaming:auto"} {
		web := newSourceDir(t, "web", 0, slices.Repeat([]int{3, 5}, 8)...)
		code, math := newSourceDir(t, "code", 1, 9, 4, 7), newSourceDir(t, "math", 2, 5)
		cfg := engine.Config{Order: order, GlobalBatch: 6, Seed: 7, AllowChanges: true}
		at := sampler.Cursor{}
		for _, data := range []engine.Dataset{web.dataset(), mixNamed(42, web.withWeight(3), code.withWeight(1)), mixNamed(54, math.withWeight(1), code.withWeight(2))} {
			_, cursors := runSteps(t, data, cfg, at, 3)
			at = cursors[2]
		}
		code.addFile(t, "9.arrow", 6)
		last := mixNamed(50, code.withWeight(3), web.withWeight(5), math.withWeight(1))
		if *recordRunStates {
			steps, cursors := runSteps(t, last, cfg, at, 30)
			line, _ := json.Marshal(storedRunState{order, cursors[1], steps[2:]})
			recorded = append(append(recorded, line...), '\n')
			if err := os.WriteFile(runStatesFile, recorded, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		stored := loadStoredRunStates(t)[i]
		cfg.World, cfg.AllowChanges = 2, false
		if order == "shuffled" {
			checkCorrectedMixtureContinues(t, last, cfg, stored)
		} else if steps, _ := runSteps(t, last, cfg, stored.Cursor, len(stored.Steps)); !reflect.DeepEqual(steps, stored.Steps) {
			t.Errorf("%s: steps after resuming from the stored cursor =\n%v, want\n%v", order, steps, stored.Steps)
		}
	}
}

// checkCorrectedMixtureContinues checks a stored run that drew 6 rows per epoch from a source that is owed 5.56. It needs
// AllowChanges. The sources are then interleaved differently, but each continues with its recorded rows.
func checkCorrectedMixtureContinues(t *testing.T, data engine.Dataset, cfg engine.Config, stored storedRunState) {
	if _, _, err := openDataset(t, data, cfg).Resume(stored.Cursor); err == nil || !strings.Contains(err.Error(), "now gets its share") {
		t.Errorf("Resume = %v, want an error about the corrected share", err)
	}
	cfg.AllowChanges, cfg.Warn = true, func(string) {}
	steps, _ := runSteps(t, data, cfg, stored.Cursor, len(stored.Steps))
	const maxDelay = 2 // in steps
	for i := range len(steps) - maxDelay {
		nearby := slices.Concat(steps[max(0, i-maxDelay) : i+maxDelay+1]...)
		for _, id := range stored.Steps[i] {
			if !slices.Contains(nearby, id) {
				t.Errorf("row %d was recorded in step %d, but the steps around it have the rows %v", id, i, nearby)
			}
		}
	}
}

// FuzzResume checks that Resume either rejects a cursor, or continues with sample indices that are in range.
func FuzzResume(f *testing.F) {
	web := newSourceDir(f, "web", 0, slices.Repeat([]int{3, 5}, 8)...)
	code, math := newSourceDir(f, "code", 1, 9, 4, 7, 6), newSourceDir(f, "math", 2, 5)
	var pipelines []*engine.Pipeline
	for i, stored := range loadStoredRunStates(f) {
		cfg := engine.Config{Order: stored.Order, GlobalBatch: 6, Seed: 7, AllowChanges: true}
		pipelines = append(pipelines, openDataset(f, mixNamed(50, code.withWeight(3), web.withWeight(5), math.withWeight(1)), cfg))
		f.Add(uint8(i), stored.Cursor.Order, stored.Cursor.Epoch, stored.Cursor.Step)
		f.Add(uint8(i), openDataset(f, mixUnnamed(0, code.withWeight(1), web.withWeight(2)), cfg).Sampler().Cursor(0, 0).Order, 1, 2)
		f.Add(uint8(i), openDataset(f, code.dataset(), cfg).Sampler().Cursor(0, 0).Order, 1, 2)
	}
	f.Fuzz(func(t *testing.T, which uint8, order string, epoch, step int) {
		p := pipelines[int(which)%len(pipelines)]
		epoch, skip, err := p.Resume(sampler.Cursor{Order: order, Seed: 7, Global: 6, Epoch: epoch, Step: step})
		if err != nil {
			return
		}
		for step := range p.Plan().Epoch(epoch, skip) {
			if slices.Min(step.Samples) < 0 || slices.Max(step.Samples) >= p.Samples() {
				t.Fatalf("samples of a resumed step = %v, want all in [0, %d)", step.Samples, p.Samples())
			}
		}
	})
}
