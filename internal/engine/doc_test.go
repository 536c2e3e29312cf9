package engine_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

func TestResumeExampleInPackageDoc(t *testing.T) {
	dir := writeShards(t, idColumn(1000))
	open := func(cfg engine.Config) *engine.Pipeline {
		p, err := engine.Open(t.Context(), dir, cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		return p
	}
	first := open(engine.Config{GlobalBatch: 64, World: 2})
	cursor := first.Cursor(batch.Step{Index: 9})
	sampleAt := first.Sampler().Order.Epoch(0, 0)

	resumed := open(engine.Config{GlobalBatch: 64, Rank: 1, World: 4})
	epoch, skip, err := resumed.Resume(cursor)
	if err != nil || skip != 10 {
		t.Fatalf("4 ranks resume at step %d, want 10: %v", skip, err)
	}
	for step := range resumed.Plan().Epoch(epoch, skip) {
		if step.Samples[0] != sampleAt(641) || step.Samples[1] != sampleAt(645) {
			t.Errorf("rank 1 reads %v, want %d, %d…", step.Samples, sampleAt(641), sampleAt(645))
		}
		break
	}
	if _, skip, err := open(engine.Config{GlobalBatch: 128}).Resume(cursor); err != nil || skip != 5 {
		t.Errorf("a global batch of 128 resumes at step %d, want 5: %v", skip, err)
	}
	if _, _, err := open(engine.Config{GlobalBatch: 96}).Resume(cursor); err == nil {
		t.Error("Resume at row 640 with global batch size 96 succeeded, want an error")
	}
}
