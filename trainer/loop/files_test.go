package loop_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

const rowsPerDay = 9

// writeDays writes a file for each day to dir, and returns dir. The files have equal sizes.
func writeDays(t *testing.T, dir string, days ...int) string {
	for _, day := range days {
		var text strings.Builder
		for row := range rowsPerDay {
			fmt.Fprintf(&text, `{"image": %d.%d, "label": %d}`+"\n", day, row, row%2)
		}
		if err := os.WriteFile(dayPath(dir, day), []byte(text.String()), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func dayPath(dir string, day int) string {
	return filepath.Join(dir, fmt.Sprint("day-", day, ".jsonl"))
}

// useDays makes r train on the files in dir.
func useDays(t *testing.T, r *loop.Run, dir string, cfg pipeline.Config) {
	cfg.GlobalBatch, cfg.World, cfg.Warn = 4, 2, func(string) {}
	r.Data, r.Test, r.Order = mustOpen(t, pipeline.Files(dir, shards.Options{}), cfg), nil, sampler.Distributed{}
	r.Model, r.Optimizer = &nn.Classifier{Net: nn.MLP(1, 2)}, &optim.SGD{LR: optim.Constant(0.01)}
}

func TestRanksCompareTheirFiles(t *testing.T) {
	original, copied, other := writeDays(t, t.TempDir(), 1, 2), writeDays(t, t.TempDir(), 1, 2), writeDays(t, t.TempDir(), 1, 3)
	if err := os.Rename(dayPath(copied, 2), dayPath(copied, 7)); err != nil { // the order of the rows stays the same
		t.Fatal(err)
	}
	for _, c := range []struct{ data, test, want string }{
		{copied, copied, ""},
		{other, copied, "rank 1 has different data in Run.Data than rank 0"},
		{copied, other, "rank 1 has different data in Run.Test than rank 0"},
	} {
		_, err := train(t.Context(), 2, func(rank int, r *loop.Run) {
			useDays(t, r, []string{original, c.test}[rank], pipeline.Config{Rank: rank})
			test := r.Data
			useDays(t, r, []string{original, c.data}[rank], pipeline.Config{Rank: rank})
			r.Test = test
		})
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want an error with %q", err, c.want)
		}
	}
}

// A run of three epochs on days 1 and 2 stops after two updates. It then resumes on other files, one update at a time.
func TestRunResumesWithDailyFiles(t *testing.T) {
	for name, c := range map[string]struct {
		removesFirstDay, dropLast bool
		accumulation              int
		wantRows                  []int // the distinct rows of each epoch
		wantUpdates               int
	}{
		"appended":     {wantRows: []int{18, 27, 27}, wantUpdates: 5 + 7 + 7},
		"accumulation": {accumulation: 2, wantRows: []int{18, 27, 27}, wantUpdates: 5 + 7 + 7},
		"DropLast":     {dropLast: true, wantRows: []int{16, 27, 27}, wantUpdates: 4 + 7 + 7},
		"rolled":       {removesFirstDay: true, wantRows: []int{8, 18, 18}, wantUpdates: 2 + 5 + 5},
	} {
		for _, updatesPerResume := range []int{1, 100} {
			t.Run(fmt.Sprint(name, "/", updatesPerResume), func(t *testing.T) {
				dir, checkpoints := writeDays(t, t.TempDir(), 1, 2), t.TempDir()
				var mu sync.Mutex
				var endedEpochs []int
				rows := make([][]int, 3)
				resume := func(maxUpdates int, allowChanges bool) (trainOutcome, error) {
					return train(t.Context(), 2, func(rank int, r *loop.Run) {
						useDays(t, r, dir, pipeline.Config{Rank: rank, AllowChanges: allowChanges, Accumulation: c.accumulation})
						r.Checkpoint, r.Resume, r.Keep, r.MaxUpdates, r.DropLast = checkpoints, true, 1, maxUpdates, c.dropLast
						r.OnStep = func(s loop.Step) error {
							mu.Lock()
							defer mu.Unlock()
							rows[s.Epoch] = append(rows[s.Epoch], s.Samples[:s.Rows()]...)
							return nil
						}
						r.OnEpoch = func(e loop.Epoch) error {
							if rank == 0 {
								endedEpochs = append(endedEpochs, e.Epoch)
							}
							return nil
						}
					})
				}
				o, err := resume(2, false)
				if err != nil {
					t.Fatal(err)
				}
				writeDays(t, dir, 3)
				if c.removesFirstDay {
					if err := os.Remove(dayPath(dir, 1)); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := resume(0, false); err == nil || !strings.Contains(err.Error(), "Config.AllowChanges") {
					t.Fatalf("got %v, want an error that names Config.AllowChanges", err)
				}
				for o.Epochs < 3 { // the option is needed until an epoch has begun on the new files
					if o, err = resume(o.Updates+updatesPerResume, o.Epochs == 0); err != nil {
						t.Fatal(err)
					}
				}
				for epoch, samples := range rows {
					slices.Sort(samples)
					if n := len(samples); n != c.wantRows[epoch] || len(slices.Compact(samples)) != n {
						t.Errorf("epoch %d has the rows %v, want %d distinct ones", epoch, samples, c.wantRows[epoch])
					}
				}
				if o.Updates != c.wantUpdates || !slices.Equal(endedEpochs, []int{0, 1, 2}) {
					t.Errorf("the run made %d updates and ended the epochs %v, want %d and each epoch once", o.Updates, endedEpochs, c.wantUpdates)
				}
			})
		}
	}
}

func TestRunOnTableKnowsItsFiles(t *testing.T) {
	original, copied, other := writeDays(t, t.TempDir(), 1, 2), writeDays(t, t.TempDir(), 1, 2), writeDays(t, t.TempDir(), 1, 3)
	checkpoints := t.TempDir()
	resume := func(maxUpdates int, usesPipeline bool, dirs ...string) error {
		_, err := train(t.Context(), 2, func(rank int, r *loop.Run) {
			useDays(t, r, dirs[rank], pipeline.Config{Rank: rank, AllowChanges: true})
			if !usesPipeline {
				r.Data, r.Order.Global = r.Data.(*pipeline.Pipeline).Table(), 4
			}
			r.Checkpoint, r.Resume, r.MaxUpdates = checkpoints, true, maxUpdates
		})
		return err
	}
	for _, c := range []struct {
		err  error
		want string
	}{
		{resume(1, false, original, other), "rank 1 has different data"},
		{resume(1, false, original, original), ""},
		{resume(2, false, copied, original), ""},
		{resume(3, false, other, other), "Config.AllowChanges"},
		{resume(3, true, other, other), ""}, // follows that advice
	} {
		if (c.err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(c.err), c.want) {
			t.Errorf("got %v, want an error with %q", c.err, c.want)
		}
	}
}
