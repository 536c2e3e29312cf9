package engine_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

func TestResumeAfterLastBatchStartsNextEpoch(t *testing.T) {
	path := writeShards(t, idColumn(10))
	for i, c := range []struct {
		cfg   engine.Config
		steps int
	}{
		{engine.Config{BatchSize: 4}, 3},
		{engine.Config{BatchSize: 4, DropLast: true}, 2},
		{engine.Config{BatchSize: 2, DropLast: true, World: 2, Rank: 1}, 2},
		{engine.Config{BatchSize: 2, DropLast: true, World: 3}, 2}, // padding fills the last step
		{engine.Config{BatchSize: 2, DropLast: true, Accumulation: 2}, 4},
	} {
		p := openPath(t, path, c.cfg)
		for done := 1; done <= c.steps; done++ {
			epoch, skip, err := p.Resume(p.Cursor(batch.Step{Index: done - 1}))
			if got, want := [2]int{epoch, skip}, [2]int{done / c.steps, done % c.steps}; err != nil || got != want {
				t.Errorf("case %d: Resume after %d batches = %v, %v, want %v", i, done, got, err, want)
			}
		}
	}
}
