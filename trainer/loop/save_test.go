package loop_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// checkSavedCheckpoints checks that dir contains checkpoints for exactly the steps in want.
func checkSavedCheckpoints(t *testing.T, dir string, want ...int) {
	t.Helper()
	if steps, err := checkpoint.Steps(dir); err != nil || !slices.Equal(steps, want) {
		t.Errorf("checkpoints %v and the error %v, want %v", steps, err, want)
	}
}

// Rank 1 modifies a weight between two of the trainer's periodic consistency checks. Train must report that the ranks
// have diverged, and must not save the diverged weights in a checkpoint.
func TestDivergedWeightsAreNeverSaved(t *testing.T) {
	for name, c := range map[string]struct {
		after, every int
		stop         bool
		saved        []int // nil means no checkpoints
	}{
		"SaveEvery":    {after: 6, every: 3, saved: []int{0, 3}},
		"epoch":        {after: 11, saved: []int{0}},
		"stop":         {after: 6, stop: true, saved: []int{0}},
		"end":          {after: 11},
		"unsaved stop": {after: 6, stop: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			_, err := train(t.Context(), 2, func(rank int, r *loop.Run) {
				r.Epochs = 1
				if rank == 0 && c.saved != nil {
					r.Checkpoint, r.SaveEvery = dir, c.every
				}
				if rank == 0 && c.stop {
					r.Stop = stopAfter(r, c.after)
				}
				if rank == 1 {
					r.OnStep = func(s loop.Step) error {
						if s.Index == c.after-1 {
							r.Model.Params()[0].Value.Host[0]++
						}
						return nil
					}
				}
			})
			if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("diverged across ranks: after %d updates", c.after)) {
				t.Errorf("error %v", err)
			}
			checkSavedCheckpoints(t, dir, c.saved...)
		})
	}
}

func TestOnlyRank0CheckpointSettingsApply(t *testing.T) {
	dir := t.TempDir()
	mustTrain(t, 3, func(rank int, r *loop.Run) {
		r.Test = nil
		switch rank {
		case 0:
			r.Checkpoint, r.SaveEvery, r.Keep = dir, 5, 3
		case 1:
			r.Checkpoint, r.SaveEvery = dir, 2
		}
	})
	checkSavedCheckpoints(t, dir, 25, 30, 33)
}

// Training the same model a second time fails before it saves a checkpoint, unless KeepWeights or Resume is set.
func TestRetrainingNeverDiscardsWeights(t *testing.T) {
	var nextLosses []float64
	for _, name := range []string{"anew, and then KeepWeights", "KeepWeights", "Resume"} {
		model, dir := newRun().Model, t.TempDir()
		mustTrain(t, 1, func(_ int, r *loop.Run) { r.Model, r.Checkpoint, r.Epochs = model, dir, 2 })
		if name != "Resume" {
			dir = t.TempDir()
		}
		if strings.HasPrefix(name, "anew") {
			_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { r.Model, r.Checkpoint = model, dir })
			if err == nil || !strings.Contains(err.Error(), "KeepWeights") {
				t.Errorf("got %v, want an error that names KeepWeights", err)
			}
		}
		second := mustTrain(t, 1, func(_ int, r *loop.Run) {
			r.Model, r.Checkpoint, r.Resume, r.DDP.KeepWeights = model, dir, name == "Resume", name != "Resume"
		})
		nextLosses = append(nextLosses, second.losses[0])
	}
	if untrained := mustTrain(t, 1, nil).losses[0]; nextLosses[0] != nextLosses[1] || slices.Contains(nextLosses, untrained) {
		t.Errorf("the second runs began with the losses %v; want the first two equal, and none %v", nextLosses, untrained)
	}
}

// A run reaches its lowest validation loss when MaxUpdates ends it in the middle of an epoch. That checkpoint must be
// selected as the best, even if its evaluation fails and is only repeated after resuming.
func TestMidEpochCheckpointCanBeBest(t *testing.T) {
	want := mustTrain(t, 1, nil).losses
	for _, c := range []struct {
		name string
		cut  func(*loop.Run)
		then []int // the MaxUpdates of each resumed run
	}{
		{"complete", func(*loop.Run) {}, []int{15, 0}},
		{"killed, and ended again", failEvaluationAfter(15), []int{15, 0}},
		{"killed, and continued", failEvaluationAfter(15), []int{0}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			var ended []int
			var losses []float64
			updates := 0
			for i, most := range append([]int{15}, c.then...) {
				o, err := train(t.Context(), 1, func(_ int, r *loop.Run) {
					r.Checkpoint, r.Resume, r.Keep, r.MaxUpdates = dir, true, 1, most
					r.OnStep = func(loop.Step) error { updates++; return nil }
					r.OnEpoch = func(e loop.Epoch) error { ended = append(ended, e.Epoch); return nil }
					r.Model = stubEvalModel{r.Model, func(_ *batch.Batch, s *nn.Score) {
						*s = nn.Score{Rows: 1, Loss: 1 + math.Abs(float64(updates-15))}
					}}
					if i == 0 {
						c.cut(r)
					}
				})
				if (err != nil) != (i == 0 && c.name != "complete") {
					t.Fatal(err)
				}
				losses = append(losses, o.losses...)
			}
			best, err := checkpoint.Peek(dir, checkpoint.Best, nil)
			if err != nil || best.Step != 15 || !slices.Equal(ended, []int{0, 1, 2}) || !slices.Equal(losses, want) {
				t.Errorf("best %d, error %v, epochs %v, losses %v", best.Step, err, ended, losses)
			}
			checkSavedCheckpoints(t, dir, 15, 33)
		})
	}
}

// failEvaluationAfter returns a function that modifies a Run so that the evaluation after the given update fails.
func failEvaluationAfter(update int) func(*loop.Run) {
	return func(r *loop.Run) {
		r.Model = &failingEvalModel{Model: r.Model, stepsLeft: update}
	}
}

// failingEvalModel wraps a model and makes Evaluate fail after exactly stepsLeft calls to Step.
type failingEvalModel struct {
	loop.Model
	stepsLeft int
}

func (m *failingEvalModel) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(int)) (float64, error) {
	m.stepsLeft--
	return m.Model.Step(ctx, b, scale, ready)
}

func (m *failingEvalModel) Evaluate(ctx context.Context, b *batch.Batch, score *nn.Score) error {
	if m.stepsLeft == 0 {
		return errors.New("killed")
	}
	return m.Model.Evaluate(ctx, b, score)
}

func TestBestCheckpointIsSavedForInfiniteStream(t *testing.T) {
	files, dir := writePointShards(t, 40), t.TempDir()
	got := mustTrain(t, 2, func(rank int, r *loop.Run) {
		r.Data = mustOpen(t, pipeline.Stream(files, pipeline.Streaming{}), pipeline.Config{GlobalBatch: global, Seed: 5, Rank: rank, World: 2})
		r.Checkpoint, r.MaxUpdates, r.Best = dir, 7, loop.Loss
	})
	best, err := checkpoint.Peek(dir, checkpoint.Best, nil)
	if err != nil || best.Step != 7 || *best.Metric != -got.Score.MeanLoss() {
		t.Errorf("the best is %+v, with the error %v", best, err)
	}
}

// A run resumes with a shorter epoch length, so its saved position is already past the end of the epoch. OnEpoch must
// still complete exactly once for that epoch, even if its first call fails and the run is resumed again.
func TestOnEpochIsCalledAfterResumeWithShorterEpoch(t *testing.T) {
	files := writePointShards(t, 40)
	part := pipeline.Files(files, shards.Options{})
	for name, data := range map[string]func(length int) pipeline.Dataset{
		"mixture": func(length int) pipeline.Dataset {
			return pipeline.MixNamed([]pipeline.Source{{Name: "a", Data: part, Weight: 1}, {Name: "b", Data: part, Weight: 1}}, length)
		},
		"stream": func(length int) pipeline.Dataset { return pipeline.Stream(files, pipeline.Streaming{Length: length}) },
	} {
		for _, test := range []loop.Data{nil, points(37)} {
			var ended []loop.Epoch
			run := func(dir string, length, most int, fails bool) []float64 {
				o, err := train(t.Context(), 2, func(rank int, r *loop.Run) {
					r.Data = mustOpen(t, data(length), pipeline.Config{GlobalBatch: global, AllowChanges: true, Rank: rank, World: 2})
					r.Order, r.Test = sampler.Distributed{}, test
					r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, most
					r.OnEpoch = func(e loop.Epoch) error {
						if fails {
							return errors.New("killed")
						}
						if rank == 0 {
							ended = append(ended, e)
						}
						return nil
					}
				})
				if (err != nil) != fails {
					t.Fatalf("%s: %v", name, err)
				}
				return o.losses
			}
			dir := t.TempDir()
			first := run(dir, 80, 5, false)
			run(dir, 40, 0, true)
			run(dir, 40, 5, false)
			got := run(dir, 40, 0, false)
			mean := (first[0] + first[1] + first[2] + first[3] + first[4]) / 5
			if len(ended) != 3 || ended[0].Epoch != 0 || ended[0].Loss != mean || ended[1].Epoch != 1 {
				t.Errorf("%s, Test %v: OnEpoch got %+v, want 3 epochs, the first with the loss %v", name, test, ended, mean)
			}
			dir = t.TempDir()
			run(dir, 80, 5, false)
			if want := run(dir, 40, 0, false); len(want) != 8 || !slices.Equal(got, want) {
				t.Errorf("%s, Test %v: losses %v, want %v", name, test, got, want)
			}
		}
	}
}

// Run.Notes are in the first checkpoint, in those saved mid-epoch, and in those that an evaluation has amended.
func TestEveryCheckpointHasRunNotes(t *testing.T) {
	dir := t.TempDir()
	mustTrain(t, 1, func(_ int, r *loop.Run) {
		r.Checkpoint, r.SaveEvery, r.Epochs = dir, 5, 1
		r.Notes = map[string]string{"classes": `["cat","dog"]`}
	})
	for _, name := range []string{"step-0", "step-5", checkpoint.Latest} {
		if c, err := checkpoint.Peek(dir, name, nil); err != nil || c.Notes["classes"] != `["cat","dog"]` {
			t.Errorf("%s has the notes %v (error %v), want the classes", name, c.Notes, err)
		}
	}
}

func TestReservedNoteIsRejected(t *testing.T) {
	_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { r.Notes = map[string]string{"rows": "100"} })
	if want := `the key "rows" of Run.Notes is reserved`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}
