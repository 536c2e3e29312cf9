package pipeline

import (
	"fmt"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Len returns the number of samples of all ranks together.
func (p *Pipeline) Len() int {
	if p.cfg.Select != nil {
		return len(p.cfg.Select)
	}
	return p.data.Len()
}

// selected returns the number of selected rows in each shard. Rows that aren't ascending count
// as one shard.
func selected(shards, rows []int) ([]int, error) {
	if rows == nil {
		return shards, nil
	}
	counts, end, before := make([]int, len(shards)), 0, 0
	for i, n := range shards {
		end += n
		below, _ := slices.BinarySearch(rows, end)
		counts[i], before = below-before, below
	}
	if i := slices.IndexFunc(rows, func(row int) bool { return row < 0 || row >= end }); i >= 0 {
		return nil, fmt.Errorf("pipeline: Config.Select has row %d, and the data has %d rows", rows[i], end)
	}
	if !slices.IsSorted(rows) {
		return []int{len(rows)}, nil
	}
	return counts, nil
}

// row returns the row of a sample, or -1 if the selection has no such sample.
func (p *Pipeline) row(sample int) int {
	switch {
	case p.cfg.Select == nil:
		return sample
	case sample < 0 || sample >= len(p.cfg.Select):
		return -1
	}
	return p.cfg.Select[sample]
}

// rowStep returns the step with rows in place of its samples.
func (p *Pipeline) rowStep(step batch.Step) batch.Step {
	if p.cfg.Select != nil {
		step.Samples = slices.Clone(step.Samples)
		for i, sample := range step.Samples {
			step.Samples[i] = p.row(sample)
		}
	}
	return step
}

// rowSteps yields the steps that the table will be asked for.
func (p *Pipeline) rowSteps(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for step := range p.plan.Epoch(epoch, skip) {
			if !yield(p.rowStep(step)) {
				return
			}
		}
	}
}
