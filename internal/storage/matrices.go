package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
)

// trainingMatrix describes the matrix with automatically selected columns as the training split has it.
type trainingMatrix struct {
	ctx          context.Context // receives the correction
	split        trainingSplit
	columns      []string // all columns of the training split
	members      []string
	hasAllNames  bool // see scan.Preview
	hasReordered atomic.Bool
}

// newTrainingMatrix returns the matrix that opts select from the training split, or nil if it would have no columns.
func newTrainingMatrix(train trainingSplit, preview scan.Preview, opts Options) *trainingMatrix {
	m := &trainingMatrix{ctx: opts.Context, split: train, columns: columnNames(preview.Types), hasAllNames: preview.HasAllNames}
	var index []string
	for _, c := range preview.Types {
		if c.Index {
			index = append(index, c.Name)
		}
	}
	selection := opts.readOptions()
	_, matrices, err := selection.Names(index, func() ([]string, error) { return m.columns, nil })
	if err != nil {
		return nil
	}
	m.members = matrices[selection.CatchAllMatrix()]
	return m
}

// arrange sorts members, the matrix columns of the held-out split, in the order of the training split. Unknown columns
// come last.
func (m *trainingMatrix) arrange(members []string) {
	distanceFromEnd := make(map[string]int, len(m.columns)) // 0 for an unknown column
	for i, name := range m.columns {
		distanceFromEnd[name] = len(m.columns) - i
	}
	order := func(a, b string) int { return cmp.Compare(distanceFromEnd[b], distanceFromEnd[a]) }
	if slices.IsSortedFunc(members, order) || !m.split.isSameTable(members, m.members) {
		return
	}
	slices.SortStableFunc(members, order)
	if !m.hasReordered.Swap(true) {
		format.NoteCorrection(m.ctx, "the columns of a matrix now have the order of the training split")
	}
}

// checkMatrix returns an error if a matrix with automatically selected columns has one that the training split lacks.
// Missing columns alone are accepted: they are usually labels, and otherwise the model rejects the narrower matrix.
func (t *Table) checkMatrix(path string, opts Options) error {
	m, name := opts.inherited.matrix, opts.readOptions().CatchAllMatrix()
	if m == nil {
		return nil
	}
	members := t.traits.Members[name]
	extra, missing := namesNotIn(members, m.columns), namesNotIn(m.members, members)
	if len(extra) == 0 {
		return nil
	}
	difference := fmt.Sprintf("has the columns %s, which are not in the first rows of the training split", abbreviateList(extra))
	if len(missing) > 0 {
		difference += fmt.Sprintf(", and is missing the training columns %s", abbreviateList(missing))
	}
	const text = "%s: matrix %q %s, so its features may differ from those used in training; " +
		"use the same columns in both splits, and list them in Options.Matrices"
	mayAppearLater := !m.hasAllNames && len(missing) == 0 // then it comes last in the training split too
	if mayAppearLater || !m.split.isSameTable(members, m.members) {
		opts.Warn(fmt.Sprintf(text, redact.Path(path), name, difference))
		return nil
	}
	return fault.Optionf("shards: "+text, redact.Path(path), name, difference)
}

// matrixVersionSuffix returns a suffix for the table's version if the automatically selected columns of a matrix are
// not in their stored order, which types gives. It prevents an unfinished write from resuming with a different order.
func (t *Table) matrixVersionSuffix(types []format.Column, opts Options) string {
	members := t.traits.Members[opts.readOptions().CatchAllMatrix()]
	if m := opts.inherited.matrix; m != nil && m.hasReordered.Load() {
		return "-training"
	} else if members == nil {
		return ""
	}
	names := columnNames(types)
	if stored := namesNotIn(names, namesNotIn(names, members)); len(stored) == len(members) && !slices.Equal(stored, members) {
		return "-keys"
	}
	return ""
}

// abbreviateList formats up to ten names, followed by "and N more" if the list is longer.
func abbreviateList(names []string) string {
	const maxNames = 10
	if len(names) <= maxNames {
		return printable.List(names)
	}
	return fmt.Sprintf("%s and %d more", printable.List(names[:maxNames]), len(names)-maxNames)
}

// namesNotIn returns the elements of names that are not in exclude.
func namesNotIn(names, exclude []string) []string {
	sorted := slices.Sorted(slices.Values(exclude))
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, found := slices.BinarySearch(sorted, name)
		return found
	})
}

// setColumnTraits records in t.traits which columns make up each matrix, and which columns contain booleans.
func (t *Table) setColumnTraits(rows mapped.Reader) {
	t.traits.Members = map[string][]string{}
	for _, c := range rows.Columns() {
		if c.Members != nil {
			t.traits.Members[c.Name] = c.Members
		}
		if c.Kind == "bool" || c.HasBoolMember {
			t.traits.Booleans = append(t.traits.Booleans, c.Name)
		}
	}
}
