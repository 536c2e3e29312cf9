package loop_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// readFunc adapts a function to the loop.Data interface.
type readFunc func(context.Context, batch.Step) (*batch.Batch, error)

func (readFunc) Len() int { return samples }

func (r readFunc) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return r(ctx, step)
}

// A dataset's Read method may return a batch with a newly constructed batch.Step, for example to filter samples.
// Train must still count epochs correctly, and produce the same losses on one rank as on three.
func TestReadMayReplaceBatchStep(t *testing.T) {
	for _, dropped := range []int{0, 20} { // samples with a lower index are filtered out
		var data readFunc = func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
			kept := slices.DeleteFunc(step.Samples, func(sample int) bool { return sample < dropped })
			return points(samples).Read(ctx, batch.Step{Samples: kept})
		}
		want := mustTrain(t, 1, func(_ int, r *loop.Run) { r.Data = data })
		got := mustTrain(t, 3, func(_ int, r *loop.Run) { r.Data = data })
		if got.Epochs != 3 || got.Updates != updatesPerRun || want.Rows != 3*(samples-dropped) || !approxEqual(got.losses, want.losses) {
			t.Errorf("%d dropped: %+v\nwant %+v", dropped, got, want)
		}
	}
}

// Padding rows must not count as training rows, even if the dataset's Read method returns a new batch.Step that does
// not mark them as padding.
func TestPaddingIsExcludedWhenReadReplacesStep(t *testing.T) {
	var data readFunc = func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		return points(samples).Read(ctx, batch.Step{Samples: step.Samples})
	}
	rows := make([]int, 3)
	mustTrain(t, 3, func(rank int, r *loop.Run) {
		r.Data, r.Epochs = data, 1
		r.OnStep = func(s loop.Step) error { rows[rank] += s.Rows(); return nil }
	})
	if rows[0]+rows[1]+rows[2] != samples {
		t.Errorf("the ranks trained on %v rows, want %d in all", rows, samples)
	}
}

func TestReadMayReturnSameBatchForEveryStep(t *testing.T) {
	b, err := points(samples).Read(t.Context(), batch.Step{Samples: []int{1, 2}})
	if err != nil {
		t.Fatal(err)
	}
	var same readFunc = func(context.Context, batch.Step) (*batch.Batch, error) {
		b.Retain()
		return b, nil
	}
	got := mustTrain(t, 1, func(_ int, r *loop.Run) { r.Data = same })
	if got.Epochs != 3 || got.Updates != updatesPerRun || got.Rows != 2*updatesPerRun || b.Epoch != 0 || b.Index != 0 {
		t.Errorf("%+v, and the shared batch is at %+v", got.Result, b.Step)
	}
}

func TestTrainFailsIfReadReturnsNilBatch(t *testing.T) {
	var none readFunc = func(context.Context, batch.Step) (*batch.Batch, error) { return nil, nil }
	for _, change := range []func(int, *loop.Run){
		func(_ int, r *loop.Run) { r.Data = none },
		func(_ int, r *loop.Run) { r.Test = none },
	} {
		_, err := train(t.Context(), 1, change)
		if err == nil || !strings.Contains(err.Error(), "step 0: loop: Data.Read returned a nil batch") {
			t.Error(err)
		}
	}
}

// slowPipeline wraps a pipeline and delays each Read by 3 seconds.
type slowPipeline struct{ *pipeline.Pipeline }

func (p slowPipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	time.Sleep(3 * time.Second)
	return p.Pipeline.Read(ctx, step)
}

func TestTrainUpdatesPipelineStats(t *testing.T) {
	for _, device := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			data := newPipeline(t, points(samples), pipeline.Config{GlobalBatch: global, Seed: 5, Workers: 1})
			test := newPipeline(t, points(37), pipeline.Config{BatchSize: 20})
			got := mustTrain(t, 1, func(_ int, r *loop.Run) {
				r.Data, r.Test = slowPipeline{data}, test
				r.OnStep = func(loop.Step) error { time.Sleep(time.Second); return nil }
				if device {
					host := pinned.NewHost()
					t.Cleanup(func() { host.Close() })
					r.Device = host
				}
			})
			s := data.Stats()
			if s.Steps != updatesPerRun || s.Samples != 3*samples || s.Wait != got.Wait || s.Work != updatesPerRun*time.Second || s.Fetch != 3*updatesPerRun*time.Second {
				t.Errorf("device %t: %+v, the loop waited %v", device, s, got.Wait)
			}
			if stage, advice := s.Bottleneck(); stage == "none" {
				t.Errorf("Bottleneck found no slow stage despite slow reads: %s", advice)
			}
			if s := test.Stats(); s.Steps != 3*2 || s.Samples != 3*37 {
				t.Errorf("device %t: Test has %+v", device, s)
			}
		})
	}
}

// singleWorkerPipeline overrides a pipeline's Prefetch method to request one worker and one prefetched batch.
type singleWorkerPipeline struct{ slowPipeline }

func (singleWorkerPipeline) Prefetch() loader.Config { return loader.Config{Workers: 1, Prefetch: 1} }

func TestTrainAutotunesWorkersUnlessPrefetchIsOverridden(t *testing.T) {
	for _, overrides := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			data := newPipeline(t, points(samples), pipeline.Config{GlobalBatch: global, Seed: 5, Workers: 1, AutoWorkers: true})
			mustTrain(t, 1, func(_ int, r *loop.Run) {
				r.Data = slowPipeline{data}
				if overrides {
					r.Data = singleWorkerPipeline{slowPipeline{data}}
				}
			})
			if workers := data.Stats().Pace.Workers; (workers == 1) != overrides {
				t.Errorf("overrides %t: %d workers", overrides, workers)
			}
		})
	}
}

// reversedPoints returns the rows of each step in reverse order.
type reversedPoints struct {
	points
	dropsPadding bool
}

func (p reversedPoints) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	samples := slices.Clone(step.Samples)
	if p.dropsPadding {
		samples = samples[:step.Rows()]
	}
	slices.Reverse(samples)
	return p.points.Read(ctx, batch.Step{Samples: samples})
}

func TestReadThatMovesPaddingRowsFails(t *testing.T) {
	const rows = 13 // the last step of rank 1 has one sample and one padding row
	_, err := train(t.Context(), 2, func(_ int, r *loop.Run) { r.Data = reversedPoints{points: rows} })
	if err == nil || !strings.Contains(err.Error(), "Data.Read moved padding rows") {
		t.Errorf("got %v, want an error about the padding", err)
	}
	if o := mustTrain(t, 2, func(_ int, r *loop.Run) { r.Data = reversedPoints{rows, true} }); o.Updates != 6 {
		t.Errorf("without the padding rows, the run made %d updates, want 6", o.Updates)
	}
}
