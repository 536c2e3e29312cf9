package loop

import (
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
)

// pipeline is what Train needs of a pipeline.Pipeline. As an interface, it also
// matches types that embed one, and keeps the file formats out of other programs.
type pipeline interface {
	Sampler() sampler.Distributed
	Plan() loader.Plan
	Steps() int
	Prefetch() loader.Config
}

// adoptPipelines checks Data and Test if they are pipelines, and takes Order from Data.
func (r *Run) adoptPipelines(g trainer.Group) error {
	if p, ok := r.Data.(pipeline); ok {
		if err := checkPipeline("Data", p, g); err != nil {
			return err
		}
		own, given := p.Sampler(), r.Order
		if given.Order != nil && fmt.Sprint(given.Order) != fmt.Sprint(own.Order) || given.Global != 0 && given.Global != own.Global ||
			given.Seed != 0 && given.Seed != own.Seed || given.Tail != sampler.Pad && given.Tail != own.Tail ||
			given.Data != "" && given.Data != own.Data {
			return errors.New("loop: Run.Order differs from the sampler of the pipeline in Run.Data: leave it out")
		}
		r.Order = own
	}
	if test, ok := r.Test.(streams); ok && test.Endless() {
		return errors.New("loop: the stream in Run.Test never ends: read its files with pipeline.Files, or set Streaming.Length")
	}
	if p, ok := r.Test.(pipeline); ok {
		if p.Sampler().Tail == sampler.Drop {
			return errors.New("loop: the pipeline in Run.Test drops samples, but each must count: leave out Config.Tail")
		}
		return checkPipeline("Test", p, g)
	}
	return nil
}

func checkPipeline(field string, p pipeline, g trainer.Group) error {
	d := p.Sampler()
	if d.Rank != g.Rank() || max(1, d.World) != g.Size() {
		return fmt.Errorf("loop: the pipeline in Run.%s reads for rank %d of %d, but this is rank %d of %d: set Config.Rank and Config.World", field, d.Rank, max(1, d.World), g.Rank(), g.Size())
	}
	if p.Steps() != d.Batches().Steps() {
		return fmt.Errorf("loop: the pipeline in Run.%s drops its last step, but Train uses all: leave out Config.DropLast", field)
	}
	return nil
}
