package view

import (
	"errors"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
)

// Follow tells each table which of its rows the steps will need: see shards.Table.Follow.
func (r *Reader) Follow(steps func(epoch, skip int) iter.Seq[batch.Step]) (err error) {
	if t := r.set.table; t != nil {
		return t.Follow(steps)
	}
	for _, t := range r.tables {
		err = errors.Join(err, t.Follow(func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for step := range steps(epoch, skip) {
					if !yield(batch.Step{Epoch: epoch, Index: step.Index, Samples: t.rowsFor(nil, r.set, step.Samples)}) {
						return
					}
				}
			}
		}))
	}
	return err
}

// rowsFor appends the rows of the table that some samples of a set need. For a packed row, these
// stand for its window: the true ones may be unknown until that is downloaded.
func (t *table) rowsFor(rows []int, s *Set, samples []int) []int {
	for _, sample := range samples {
		switch leaf, i := s.find(sample); {
		case leaf.table == t:
			rows = append(rows, i)
		case leaf.plan == nil:
		case leaf.scattered == "":
			rows = t.rowsFor(rows, leaf.of, leaf.plan.Near(i))
		default:
			for _, p := range leaf.plan.Planned(i) {
				rows = t.rowsFor(rows, leaf.of, []int{p.Document})
			}
		}
	}
	return rows
}
