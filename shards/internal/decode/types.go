package decode

import (
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/json"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Merger merges the types of a column, like format.Merge.
type Merger func(a, b format.Column) (format.Column, error)

// MergerOf returns how the columns of a part are merged with those of other parts.
func MergerOf(p format.Part) Merger {
	if p.Typed != nil {
		return format.MergeGuessed
	}
	return format.Merge
}

// Merge returns types that hold the rows of both tables. New columns of b follow those
// of a. A column whose types clash gets a Fault, which begins with where.
func Merge(a, b []format.Column, one Merger, where string) []format.Column {
	types, find := slices.Clone(a), finder(a)
	for i, c := range b {
		k := find(c.Name, i)
		if k < 0 {
			types = append(types, c.Empty())
			continue
		}
		types[k] = one.column(a[k], c, where)
	}
	format.SetKeys(types, format.MergeKeys(format.KeysOf(a), format.KeysOf(b)))
	return types
}

func (one Merger) column(a, b format.Column, where string) format.Column {
	if a.Fault != "" {
		return a
	} else if b.Fault != "" {
		return b.Empty()
	}
	to, err := one(a, b)
	if err != nil {
		return format.Faulty(a.Name, 0, fmt.Errorf("%s: %w", where, err))
	}
	wide := func(c format.Column) bool { return c.Type == batch.Int64 || c.Type == batch.Uint64 }
	mayChange := a.Kind == b.Kind && (a.Unit != b.Unit && to.Unit != 0 || to.Type == batch.Float64 && (wide(a) || wide(b)))
	to.Index, to.Unsure = a.Index || b.Index, a.Unsure || b.Unsure || mayChange
	return to
}

// finder returns a function that returns the index of a column, or -1. It tries a guess first.
func finder(columns []format.Column) func(name string, guess int) int {
	var after map[string]int // the index plus 1
	return func(name string, guess int) int {
		if guess < len(columns) && columns[guess].Name == name {
			return guess
		}
		if after == nil {
			after = make(map[string]int, len(columns))
			for i, c := range slices.Backward(columns) {
				after[c.Name] = i + 1
			}
		}
		return after[name] - 1
	}
}

// SameTypes reports whether two tables have the same columns in the same order.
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

// StoredType returns the type in which a column is written. If all rows are null, it has
// none of its own.
func StoredType(c format.Column) format.Column {
	if c.Kind == "" {
		c.Kind, c.Field.Type = ipcfile.Number, batch.Float64
	}
	if len(c.Shape) == 1 && c.Shape[0] == 0 { // all rows are empty lists
		c.Shape = []int{-1}
	}
	return c
}

// misfit returns an error if some rows need another kind or shape than the column has.
func misfit(rows, have format.Column) error {
	need, err := format.Merge(have, rows)
	if err == nil && (need.Kind != have.Kind || !slices.Equal(need.Shape, have.Shape) || need.Type != have.Type && have.Kind != "" && have.Type.Size() < 8) {
		err = fmt.Errorf("column %q has type %v in some rows, but type %v in others; "+
			"use the same type in all rows, and the same length for all nested lists",
			have.Name, need, have)
	}
	return err
}

// MergeChecked returns types that also hold the columns that Survey has found in a part. It fails if
// a column can't be read.
func MergeChecked(types, columns []format.Column, p format.Part) ([]format.Column, error) {
	types = Merge(types, columns, MergerOf(p), p.Name)
	for _, c := range types {
		if c.Fault != "" {
			return nil, errors.New(c.Fault)
		}
	}
	return types, nil
}

// Regularity returns json.Regularity for parts that are Unplanned, and else a function that accepts
// all columns.
func Regularity(unplanned bool) func([]format.Column) error {
	if unplanned {
		return json.Regularity()
	}
	return func([]format.Column) error { return nil }
}
