package decode

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
)

// Merger returns a column type that can represent the values of both a and b. format.Merge is an example.
type Merger func(a, b format.Column) (format.Column, error)

// MergerOf returns the Merger to use for combining p's column types with those of other parts.
func MergerOf(p format.Part) Merger {
	if p.Typed != nil {
		return format.MergeInferred
	}
	return format.Merge
}

// Merge returns a schema that can represent the rows of both a and b. Columns that appear only in b are appended. If
// a column's types are incompatible, its Fault is set to an error message prefixed with location.
func Merge(a, b []format.Column, merge Merger, location string) []format.Column {
	types, find := slices.Clone(a), newColumnFinder(a)
	for i, c := range b {
		k := find(c.Name, i)
		if k < 0 {
			types = append(types, c.Empty())
			continue
		}
		types[k] = merge.mergeColumn(a[k], c, location)
	}
	format.SetKeys(types, format.MergeKeys(format.KeysOf(a), format.KeysOf(b)))
	return types
}

func (merge Merger) mergeColumn(a, b format.Column, location string) format.Column {
	if a.Fault != "" {
		return a
	} else if b.Fault != "" {
		return b.Empty()
	}
	to, err := merge(a, b)
	if err != nil {
		return format.UnreadableColumn(a.Name, 0, fmt.Errorf("%s: %w", location, err))
	}
	is64BitInt := func(c format.Column) bool { return c.Type == batch.Int64 || c.Type == batch.Uint64 }
	changesUnit := a.Unit != b.Unit && to.Unit != 0
	mayRound := to.Type == batch.Float64 && (is64BitInt(a) || is64BitInt(b))
	mayChange := a.Kind == b.Kind && (changesUnit || mayRound)
	to.Index, to.Unsure = a.Index || b.Index, a.Unsure || b.Unsure || mayChange
	return to
}

// newColumnFinder returns a function that finds a column by name, and returns its index or -1. The function checks
// the index guess first, and builds a lookup map only if that fails.
func newColumnFinder(columns []format.Column) func(name string, guess int) int {
	var indexPlusOne map[string]int // maps a name to its index plus 1
	return func(name string, guess int) int {
		if guess < len(columns) && columns[guess].Name == name {
			return guess
		}
		if indexPlusOne == nil {
			indexPlusOne = make(map[string]int, len(columns))
			for i, c := range slices.Backward(columns) {
				indexPlusOne[c.Name] = i + 1
			}
		}
		return indexPlusOne[name] - 1
	}
}

// SameTypes reports whether a and b have the same column names and types, in the same order.
func SameTypes(a, b []format.Column) bool {
	same := len(a) == len(b)
	for i := 0; same && i < len(a); i++ {
		same = SameType(&a[i], &b[i])
	}
	return same
}

// SameType reports whether two columns have the same name and type.
func SameType(a, b *format.Column) bool {
	return a.Name == b.Name && a.Kind == b.Kind && a.Unit == b.Unit && (a.Fault == "") == (b.Fault == "") && (a.Kind == "" || a.Field.Equal(b.Field))
}

// StoredType returns the type used to store column c. An all-null column has no type, and is stored as float64.
func StoredType(c format.Column) format.Column {
	if c.Kind == "" {
		c.Kind, c.Field.Type = ipcfile.Number, batch.Float64
	}
	if len(c.Shape) == 1 && c.Shape[0] == 0 { // all rows are empty lists
		c.Shape = []int{-1}
	}
	return c
}

// checkFitsType returns an error if the values in rows require a different kind, shape or numeric type than target
// provides.
func checkFitsType(rows, target format.Column) error {
	required, err := format.Merge(target, rows)
	if err != nil {
		return err
	}
	sameLayout := required.Kind == target.Kind && slices.Equal(required.Shape, target.Shape)
	changesType := required.Type != target.Type && target.Kind != ""
	if !sameLayout || changesType && target.Type.Size() < 8 {
		err = fmt.Errorf("column %q has type %v in some rows, but type %v in others; "+
			"use the same type in all rows, and the same length for all nested lists",
			target.Name, required, target)
	}
	return err
}

// MergeChecked merges columns, the schema inferred for p, into types. Unlike Merge, it returns an error if any column
// is unreadable or has incompatible types.
func MergeChecked(types, columns []format.Column, p format.Part) ([]format.Column, error) {
	types = Merge(types, columns, MergerOf(p), p.Name)
	for _, c := range types {
		if c.Fault != "" {
			return nil, errors.New(c.Fault)
		}
	}
	return types, nil
}

// NewRegularityCheck returns a function that rejects JSON columns that are too inconsistent to read without a
// format.Plan. If unplanned is false (see format.Part.Unplanned), the function accepts all columns.
func NewRegularityCheck(unplanned bool) func([]format.Column) error {
	if unplanned {
		return json.NewRegularityChecker()
	}
	return func([]format.Column) error { return nil }
}
