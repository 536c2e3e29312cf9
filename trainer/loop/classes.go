package loop

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/columns"
)

// A classConflict describes a column in which Run.Data and Run.Test give a class different labels. That is harmless
// if the model does not use the column, or if the program renumbers the labels. Only an evaluation shows either.
type classConflict struct {
	column, class        string
	dataLabel, testLabel int
	testClasses          int // number of classes in Run.Test

	isRead       atomic.Bool // whether Model.Evaluate has read the column
	isRenumbered atomic.Bool // whether Run.Test has delivered a label that none of its classes has
}

// findClassConflicts returns one conflict for each affected column, and warns of it on rank 0.
func (t *training) findClassConflicts() (conflicts []*classConflict) {
	type classified interface{ Classes() map[string][]string }
	data, ok := t.Data.(classified)
	test, testOK := t.Test.(classified)
	if !ok || !testOK {
		return nil
	}
	dataClasses, testClasses := data.Classes(), test.Classes()
	for _, column := range slices.Sorted(maps.Keys(testClasses)) {
		names := testClasses[column]
		for label, name := range names {
			if other := slices.Index(dataClasses[column], name); other >= 0 && other != label {
				conflicts = append(conflicts, &classConflict{column: column, class: name, dataLabel: other, testLabel: label, testClasses: len(names)})
				break
			}
		}
	}
	if len(conflicts) > 0 && t.group.Rank() == 0 {
		c := conflicts[0]
		t.Log.Warn("a class has different label indices in Run.Data and Run.Test, so evaluation will fail if the model uses these labels; "+
			"use the same list of classes for both datasets", "column", c.column, "class", c.class, "Data", c.dataLabel, "Test", c.testLabel)
	}
	return conflicts
}

// watchClassConflicts wraps the function that reads Run.Test, so that it records how the conflicting columns are used.
func (t *training) watchClassConflicts(fetch loader.Fetch[*batch.Batch]) loader.Fetch[*batch.Batch] {
	if len(t.classConflicts) == 0 {
		return fetch
	}
	recordRead := func(column string) {
		for _, c := range t.classConflicts {
			if c.column == column {
				c.isRead.Store(true)
			}
		}
	}
	return func(ctx context.Context, step batch.Step) (*batch.Batch, error) {
		b, err := fetch(ctx, step)
		if err != nil {
			return nil, err
		}
		for _, c := range t.classConflicts {
			if c.hasForeignLabel(b) {
				c.isRenumbered.Store(true)
			}
		}
		b.Traits.OnColumnRead = recordRead
		return b, nil
	}
}

// hasForeignLabel reports whether b has a label that is beyond the classes of Run.Test.
func (c *classConflict) hasForeignLabel(b *batch.Batch) bool {
	i := slices.IndexFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == c.column && columns.IsDenseNumeric(f) })
	if i < 0 || b.Slab == nil {
		return false
	}
	labels := batch.Append([]float64{}, b.Layout.At(b.Slab, i))
	return slices.ContainsFunc(labels, func(label float64) bool { return label >= float64(c.testClasses) })
}

// checkClassConflicts returns an error on all ranks if the evaluation has used labels with the wrong numbers.
func (t *training) checkClassConflicts(ctx context.Context) error {
	type usage struct{ Read, Renumbered []string }
	var mine usage
	for _, c := range t.classConflicts {
		if c.isRead.Load() {
			mine.Read = append(mine.Read, c.column)
		}
		if c.isRenumbered.Load() {
			mine.Renumbered = append(mine.Renumbered, c.column)
		}
	}
	all, err := trainer.Gather(ctx, t.group, mine) // also without conflicts, since another rank may have some
	if err != nil {
		return err
	}
	for _, c := range t.classConflicts {
		isRead := slices.ContainsFunc(all, func(u usage) bool { return slices.Contains(u.Read, c.column) })
		isRenumbered := slices.ContainsFunc(all, func(u usage) bool { return slices.Contains(u.Renumbered, c.column) })
		if isRead && !isRenumbered {
			return fmt.Errorf("evaluation: class %q has label %d in column %q of Run.Data, but label %d in Run.Test, so the score would be wrong; "+
				"open Run.Test with Options.Categories set to the Classes of Run.Data, "+
				"or, if your code renumbers the labels, wrap Run.Test in a type whose Classes method returns the new numbering",
				c.class, c.dataLabel, c.column, c.testLabel)
		}
	}
	return nil
}
