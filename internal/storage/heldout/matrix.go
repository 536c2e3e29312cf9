package heldout

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/scan"
)

// Matrix describes the matrix with automatically selected columns as the training split has it. It is nil for a
// dataset that has no such matrix or no training split.
type Matrix struct {
	notes        note.Sink // receives the correction
	split        Training
	columns      []string // all columns of the training split
	members      []string
	hasAllNames  bool // see scan.Preview
	hasReordered atomic.Bool
}

// NewMatrix returns the matrix that selection takes from the training split, or nil if it would have no columns.
func NewMatrix(notes note.Sink, train Training, preview scan.Preview, selection schema.Selection) *Matrix {
	m := &Matrix{notes: notes, split: train, columns: columnNames(preview.Types), hasAllNames: preview.HasAllNames}
	var index []string
	for _, c := range preview.Types {
		if c.Index {
			index = append(index, c.Name)
		}
	}
	_, matrices, err := selection.Names(index, func() ([]string, error) { return m.columns, nil })
	if err != nil {
		return nil
	}
	m.members = matrices[selection.CatchAllMatrix()]
	return m
}

// Arrange sorts members, the matrix columns of the held-out split, in the order of the training split. Unknown columns
// come last.
func (m *Matrix) Arrange(members []string) {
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
		m.notes.Correct(correction.TrainingMatrixOrder)
	}
}

// Check returns an error if members, the columns of the named matrix, include one that the training split lacks.
// Missing columns alone are accepted: they are usually labels, and otherwise the model rejects the narrower matrix.
func (m *Matrix) Check(path, name string, members []string, warn func(string)) error {
	if m == nil {
		return nil
	}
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
		warn(fmt.Sprintf(text, redact.Path(path), name, difference))
		return nil
	}
	return fault.Optionf("shards: "+text, redact.Path(path), name, difference)
}

// VersionSuffix returns a suffix for a table's version if members, the automatically selected columns of a matrix, are
// not in their stored order, which types gives. It prevents an unfinished write from resuming with a different order.
func (m *Matrix) VersionSuffix(members []string, types []format.Column) string {
	if m != nil && m.hasReordered.Load() {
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
