package loop_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
)

// watchedPipeline records the positions that are passed to the methods which it overrides.
type watchedPipeline struct {
	*pipeline.Pipeline
	seeks       [][2]int // the epoch and the skipped steps
	cursorAfter batch.Step
}

func (w *watchedPipeline) Seek(epoch, skip int) {
	w.seeks = append(w.seeks, [2]int{epoch, skip})
	w.Pipeline.Seek(epoch, skip)
}

func (w *watchedPipeline) Cursor(after batch.Step) sampler.Cursor {
	w.cursorAfter = after
	return w.Pipeline.Cursor(after)
}

func TestRunCallsTheMethodsOfATypeThatEmbedsAPipeline(t *testing.T) {
	data, dir := writePointShards(t, samples), t.TempDir()
	const updatesPerRun = 3
	for _, done := range []int{0, updatesPerRun} {
		p, err := pipeline.Stream(data, pipeline.Streaming{}).Open(t.Context(), pipeline.Config{GlobalBatch: 6})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		watched, end := &watchedPipeline{Pipeline: p}, done+updatesPerRun
		mustTrain(t, 1, func(_ int, r *loop.Run) {
			r.Data, r.Order = watched, sampler.Distributed{}
			r.Checkpoint, r.Resume, r.MaxUpdates = dir, true, end
		})
		if len(watched.seeks) != 1 || watched.seeks[0] != [2]int{0, done} {
			t.Errorf("after %d steps, Seek was called with %v, want only that position", done, watched.seeks)
		}
		if got := watched.cursorAfter.Index; got != end-1 {
			t.Errorf("the last cursor was for step %d, want %d", got, end-1)
		}
	}
}
