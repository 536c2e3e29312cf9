package loop

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
)

// prepare sets defaults and checks the Run.
func (r *Run) prepare(g trainer.Group) error {
	if r.Data == nil || r.Model == nil || r.Optimizer == nil {
		return errors.New("loop: set Run.Data, Run.Model and Run.Optimizer")
	}
	r.Log = cmp.Or(r.Log, slog.Default())
	if err := r.checkBest(); err != nil {
		return err
	}
	if err := r.prepareData(g); err != nil {
		return err
	}
	return r.checkTest(g)
}

// prepareData completes Order, and checks the fields that decide on the steps.
func (r *Run) prepareData(g trainer.Group) error {
	if r.Epochs < 1 {
		return fmt.Errorf("loop: Run.Epochs is %d: set it to at least 1", r.Epochs)
	}
	if err := r.checkRanks(g); err != nil {
		return err
	}
	if err := r.adoptPipeline(g); err != nil {
		return err
	}
	if r.Order.Global == 0 {
		return errors.New("loop: Run.Order.Global is 0: set it to the size of the global batch")
	}
	if r.Order.Order == nil {
		r.Order.Order = sampler.Shuffled(r.Data.Len())
	}
	r.Order.Rank, r.Order.World = g.Rank(), g.Size()
	if err := r.Order.Validate(); err != nil {
		return err
	}
	return r.checkSteps()
}

// checkRanks compares Order with the group. A Rank or World of 0 was left out.
func (r *Run) checkRanks(g trainer.Group) error {
	rank := cmp.Or(r.Order.Rank, g.Rank())
	world := cmp.Or(r.Order.World, g.Size())
	switch {
	case rank == g.Rank() && world == g.Size():
	case r.Order.Rank == 0 && world == 1: // to a sampler, that is the same as leaving both out
		if g.Rank() == 0 {
			r.Log.Warn("Run.Order.World is 1, but the samples are split among all ranks: leave it out", "ranks", g.Size())
		}
	default:
		return fmt.Errorf("loop: Run.Order has Rank %d and World %d, but this is rank %d of %d: leave both out", r.Order.Rank, r.Order.World, g.Rank(), g.Size())
	}
	return nil
}

// checkSteps fails if an epoch has no step.
func (r *Run) checkSteps() error {
	samples := r.Order.Order.Len()
	p, isPipeline := r.Data.(pipeline)
	switch {
	case samples == 0 && r.Data.Len() == 0:
		return errors.New("loop: Run.Data has no samples: check where it reads them from")
	case samples == 0:
		return fmt.Errorf("loop: the order has no samples, although Run.Data has %d: check its length and what it selects", r.Data.Len())
	case r.Order.Steps() == 0:
		return fmt.Errorf("loop: an epoch has no step, since the Tail Drop leaves none of %d samples for %d ranks: use fewer ranks or another Tail", samples, r.Order.World)
	case epochSteps(r.Order, r.DropLast) == 0 || isPipeline && dropsLast(p) && p.Steps() == 0:
		return fmt.Errorf("loop: an epoch has no step, since DropLast omits all %d samples: use a global batch below %d, or leave out DropLast", samples, r.Order.Global)
	}
	return nil
}

// checkTest fails if an evaluation couldn't count each sample of Test once.
func (r *Run) checkTest(g trainer.Group) error {
	if r.Test == nil {
		return nil
	}
	if test, ok := r.Test.(streamPipeline); ok && test.Endless() {
		return errors.New("loop: the stream in Run.Test never ends: read its files with pipeline.Files, or set Streaming.Length")
	}
	if r.Test.Len() == 0 {
		return errors.New("loop: Run.Test has no samples: check where it reads them from, or leave it out")
	}
	if g.Rank() == 0 {
		r.warnOfOtherClasses()
	}
	if p, ok := r.Test.(pipeline); ok {
		return checkTestPipeline(p, g)
	}
	return nil
}
