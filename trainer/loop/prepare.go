package loop

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
)

// prepare fills in default values and validates r.
func (r *Run) prepare(g trainer.Group) error {
	if r.Data == nil || r.Model == nil || r.Optimizer == nil {
		return errors.New("loop: Run.Data, Run.Model and Run.Optimizer must all be set")
	}
	r.Log = cmp.Or(r.Log, slog.Default())
	if err := r.checkBest(); err != nil {
		return err
	}
	if err := r.checkNotes(); err != nil {
		return err
	}
	if err := r.prepareData(g); err != nil {
		return err
	}
	return r.checkTestData(g)
}

// prepareData fills in the defaults of r.Order, and validates the settings that determine the number of steps.
func (r *Run) prepareData(g trainer.Group) error {
	if r.Epochs < 1 {
		return fmt.Errorf("loop: invalid Run.Epochs %d: must be at least 1", r.Epochs)
	}
	if err := r.checkOrderRank(g); err != nil {
		return err
	}
	if err := r.applyPipelineSettings(g); err != nil {
		return err
	}
	if r.Order.Global == 0 {
		return errors.New("loop: Run.Order.Global is 0; set it to the global batch size")
	}
	if r.Order.Order == nil {
		r.Order.Order = sampler.Shuffled(r.Data.Len())
	}
	r.Order.Rank, r.Order.World = g.Rank(), g.Size()
	if err := r.Order.Validate(); err != nil {
		return err
	}
	return r.checkEpochNotEmpty()
}

// checkOrderRank returns an error if the rank or world size in r.Order conflicts with g. Zero values are treated as
// unset.
func (r *Run) checkOrderRank(g trainer.Group) error {
	rank := cmp.Or(r.Order.Rank, g.Rank())
	world := cmp.Or(r.Order.World, g.Size())
	switch {
	case rank == g.Rank() && world == g.Size():
	case r.Order.Rank == 0 && world == 1: // a sampler treats this the same as leaving both unset
		if g.Rank() == 0 {
			r.Log.Warn("Run.Order.World is set to 1, but is ignored because the training loop always splits "+
				"the dataset across all ranks; omit Run.Order.World",
				"ranks", g.Size())
		}
	default:
		return fmt.Errorf("loop: Run.Order has Rank %d and World %d, but this is rank %d of %d; omit both fields",
			r.Order.Rank, r.Order.World, g.Rank(), g.Size())
	}
	return nil
}

// checkEpochNotEmpty returns an error if an epoch would contain no steps.
func (r *Run) checkEpochNotEmpty() error {
	samples := r.Order.Order.Len()
	p, isPipeline := r.Data.(pipeline)
	switch {
	case samples == 0 && r.Data.Len() == 0:
		return errors.New("loop: Run.Data has no samples; check the data source")
	case samples == 0:
		return fmt.Errorf("loop: the sampler selects none of the %d samples in Run.Data; "+
			"check the sampler's length and any filters", r.Data.Len())
	case r.Order.Steps() == 0:
		return fmt.Errorf("loop: the epoch is empty because its %d samples are too few to split across %d ranks, "+
			"so sampler.Drop discards all of them; use fewer ranks, or set Tail to a value other than sampler.Drop", samples, r.Order.World)
	case epochSteps(r.Order, r.DropLast) == 0 || isPipeline && dropsLast(p) && p.Steps() == 0:
		return fmt.Errorf("loop: the epoch is empty because DropLast discards all %d samples, "+
			"which do not fill one global batch of %d; use a smaller batch size, or disable DropLast", samples, r.Order.Global)
	}
	return nil
}

// checkTestData returns an error if Run.Test is unsuitable for evaluation, for example because it is empty, is
// endless or drops samples.
func (r *Run) checkTestData(g trainer.Group) error {
	if r.Test == nil {
		return nil
	}
	if isEndless(r.Test) {
		return errors.New("loop: Run.Test is an endless stream, so evaluation would never finish; " +
			"set Streaming.Length, or use pipeline.Files instead of pipeline.Stream")
	}
	if r.Test.Len() == 0 {
		return errors.New("loop: Run.Test has no samples; check the data source, or omit Run.Test to skip evaluation")
	}
	if p, ok := r.Test.(pipeline); ok {
		return checkTestPipeline(p, g)
	}
	return nil
}
