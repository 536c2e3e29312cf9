package loop_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

func piped(t *testing.T, data loop.Data, cfg pipeline.Config) *pipeline.Pipeline {
	p, err := pipeline.New(data, cfg)
	if err != nil {
		t.Error(err)
	}
	return p
}

// Pipelines train like plain data, also through a device. The padding of Test doesn't count.
func TestPipelines(t *testing.T) {
	const ranks = 3
	want, err := train(t.Context(), ranks, nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := train(t.Context(), ranks, func(rank int, r *loop.Run) {
		data := piped(t, r.Data, pipeline.Config{GlobalBatch: global, Seed: 5, Rank: rank, World: ranks})
		r.Data, r.Order = data, sampler.Distributed{}
		r.Test = piped(t, r.Test, pipeline.Config{BatchSize: 4, Rank: rank, World: ranks})
		if rank == 1 {
			device := pinned.NewHost()
			t.Cleanup(func() { device.Close() })
			r.Order, r.Device, r.Model = data.Sampler(), device, onHost{r.Model.(*nn.Classifier), device}
		}
	})
	if err != nil || !slices.Equal(got.losses, want.losses) || got.Score.All() != want.Score.All() {
		t.Errorf("error %v, losses %v and score %v, want %v and %v", err, got.losses, got.Score.All(), want.losses, want.Score.All())
	}
}

func TestPipelineMistakes(t *testing.T) {
	for want, cfg := range map[string]pipeline.Config{
		"rank 0 of 2, but this is rank 0 of 1": {GlobalBatch: global, Seed: 5, World: 2},
		"Config.DropLast":                      {GlobalBatch: global, Seed: 5, DropLast: true},
		"Run.Order differs":                    {GlobalBatch: global, Seed: 6},
		"Run.Test drops samples":               {GlobalBatch: global, Seed: 5, Tail: sampler.Drop},
	} {
		_, err := train(t.Context(), 1, func(_ int, r *loop.Run) { r.Data, r.Test = piped(t, r.Data, cfg), piped(t, r.Test, cfg) })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
