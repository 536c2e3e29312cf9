package loop

import (
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
)

// pipeline has the methods by which Train recognizes a pipeline.Pipeline, or a type that embeds one. Train gets the other
// methods from seekerOf and handle.EngineOf. None links the file format readers into programs that do not need them.
type pipeline = handle.Pipeline

// seeker has the methods of handle.Engine that pipeline.Pipeline has too.
type seeker interface {
	Endless() bool
	Seek(epoch, skip int)
	Cursor(after batch.Step) sampler.Cursor
}

// seekerOf returns the seeker of data, or false if data is not a pipeline. It prefers data's own methods to those of the
// engine, because a type that embeds a pipeline may override them.
func seekerOf(data any) (seeker, bool) {
	engine, isPipeline := handle.EngineOf(data)
	if own, ok := data.(seeker); ok && isPipeline {
		return own, true
	}
	return engine, isPipeline
}

// dropsLast reports whether data is a pipeline with Config.DropLast set. It tries the DropsLast method first, because
// comparing step counts is inconclusive on a rank that has no samples in the last step.
func dropsLast(data any) bool {
	if p, ok := handle.EngineOf(data); ok && p.DropsLast() {
		return true
	}
	p, ok := data.(pipeline)
	return ok && p.Steps() < p.Sampler().Batches().Steps()
}

// applyPipelineSettings copies Order, DropLast and DDP.Accumulate from r.Data if it is a pipeline. It returns an
// error if r has conflicting settings.
func (r *Run) applyPipelineSettings(g trainer.Group) error {
	p, ok := r.Data.(pipeline)
	if !ok {
		return nil
	}
	if err := checkPipelineRank("Data", p, g); err != nil {
		return err
	}
	order := p.Sampler()
	if ordersConflict(r.Order, order) {
		return errors.New("loop: Run.Order does not match the sampler of the pipeline in Run.Data; omit Run.Order")
	}
	r.Order = order
	if batches := accumulationShape(p, 0).Batches; batches > 1 {
		if r.DDP.Accumulate != 0 && r.DDP.Accumulate != batches {
			return fmt.Errorf("loop: Run.DDP.Accumulate (%d) does not match Config.Accumulation (%d) of the "+
				"pipeline in Run.Data; omit DDP.Accumulate", r.DDP.Accumulate, batches)
		}
		r.DDP.Accumulate = batches
	}
	if dropsLast(p) {
		r.DropLast = true
		return nil
	}
	truncatesStream := r.DropLast && hasStreams(p) && !isEndless(p)
	if truncatesStream && epochSteps(order, true) < order.Steps() {
		if epochSteps(order, true) == 0 {
			return errors.New("loop: Run.DropLast would discard the whole epoch, which is shorter than one global batch; " +
				"use a longer epoch or a smaller batch, or disable DropLast")
		}
		return errors.New("loop: Run.DropLast would permanently skip the last rows of each epoch of the stream in Run.Data; " +
			"set the pipeline's Config.DropLast instead, which carries those rows over to the next epoch")
	}
	return nil
}

// ordersConflict reports whether requested sets a sampler option to a different value than actual has.
// It ignores Rank, World and options that requested leaves at their defaults.
func ordersConflict(requested, actual sampler.Distributed) bool {
	switch {
	case requested.Order != nil && fmt.Sprint(requested.Order) != fmt.Sprint(actual.Order),
		requested.Global != 0 && requested.Global != actual.Global,
		requested.Seed != 0 && requested.Seed != actual.Seed,
		requested.Tail != sampler.Pad && requested.Tail != actual.Tail,
		requested.Data != "" && requested.Data != actual.Data:
		return true
	}
	return false
}

// checkTestPipeline returns an error if the evaluation pipeline p would drop samples, or is configured for the wrong
// rank or world size.
func checkTestPipeline(p pipeline, g trainer.Group) error {
	d := p.Sampler()
	if d.Tail == sampler.Drop {
		return errors.New("loop: the pipeline in Run.Test drops samples, but evaluation must include every sample; " +
			"omit Config.Tail")
	}
	if err := checkPipelineRank("Test", p, g); err != nil {
		return err
	}
	shortened := hasStreams(p) && d.Order.Len() < p.Len() // a stream's epoch is already truncated to whole steps
	if dropsLast(p) && (p.Steps()/accumulationShape(p, 0).Batches < d.Steps() || shortened) {
		return errors.New("loop: the pipeline in Run.Test drops its last batch, " +
			"but evaluation must include every sample; omit Config.DropLast")
	}
	return nil
}

// checkPipelineRank returns an error if p's rank or world size differs from g's. The field argument, "Data" or
// "Test", identifies p in the error message.
func checkPipelineRank(field string, p pipeline, g trainer.Group) error {
	d := p.Sampler()
	if d.Rank != g.Rank() || max(1, d.World) != g.Size() {
		return fmt.Errorf("loop: the pipeline in Run.%s is configured for rank %d of %d, but this is rank %d of %d; "+
			"set Config.Rank and Config.World to match", field, d.Rank, max(1, d.World), g.Rank(), g.Size())
	}
	return nil
}
