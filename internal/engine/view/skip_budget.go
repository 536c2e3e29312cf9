package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// A SkipBudget identifies a group of rows that share one limit on unreadable rows. A table whose Options.SkipBad exceeds
// the pipeline's has a budget of its own. All other tables share the pipeline's budget. Budgets are comparable.
type SkipBudget struct {
	Limit int
	table *sourceTable // nil for the pipeline's budget
}

func (t *sourceTable) skipBudget(sharedLimit int) SkipBudget {
	if t.opts.SkipBad > sharedLimit {
		return SkipBudget{Limit: t.opts.SkipBad, table: t}
	}
	return SkipBudget{Limit: sharedLimit}
}

// AnyTableMaySkip reports whether the Options.SkipBad of some table permits skipping rows.
func (r *Reader) AnyTableMaySkip() bool {
	return slices.ContainsFunc(r.tables, func(t *sourceTable) bool { return t.opts.SkipBad > 0 })
}

// SampleBudget returns the budget that covers sample. A packed row that may contain documents of several tables belongs
// to the pipeline's budget.
func (r *Reader) SampleBudget(sample, sharedLimit int) SkipBudget {
	if table := r.onlyTableOf(sample); table != nil {
		return table.skipBudget(sharedLimit)
	}
	return SkipBudget{Limit: sharedLimit}
}

// SampleOptions returns the options of the table that sample comes from, or nil if it may come from several.
func (r *Reader) SampleOptions(sample int) *storage.Options {
	if table := r.onlyTableOf(sample); table != nil {
		return &table.opts
	}
	return nil
}

func (r *Reader) onlyTableOf(sample int) *sourceTable {
	if r.rows.inRange(sample) {
		node, _ := r.rows.resolveSample(sample)
		if tables := node.tables(); len(tables) == 1 {
			return tables[0]
		}
	}
	return nil
}

// LostFileBudget returns the budget that covers the rows of lost, which must come from AsLostFile.
func (r *Reader) LostFileBudget(lost *storage.LostError, sharedLimit int) SkipBudget {
	return r.tableContaining(lost).skipBudget(sharedLimit)
}
