package cache

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// merger merges the types of a column, like format.Merge.
type merger func(a, b format.Column) (format.Column, error)

// mergerOf returns how the columns of a part are merged with those of other parts.
func mergerOf(p format.Part) merger {
	if p.Typed != nil {
		return format.MergeGuessed
	}
	return format.Merge
}

// merge returns types that hold the rows of both tables. New columns of b follow those
// of a.
func merge(a, b []format.Column, one merger) ([]format.Column, error) {
	types := slices.Clone(a)
	for i, c := range b {
		k := i
		if k >= len(a) || a[k].Name != c.Name {
			k = slices.IndexFunc(a, func(a format.Column) bool { return a.Name == c.Name })
		}
		if k < 0 {
			types = append(types, c.Empty())
			continue
		}
		var err error
		if types[k], err = one(a[k], c); err != nil {
			return nil, err
		}
	}
	return types, nil
}

func sameTypes(a, b []format.Column) bool {
	return slices.EqualFunc(a, b, func(a, b format.Column) bool {
		return a.Name == b.Name && a.Kind == b.Kind && a.Unit == b.Unit && (a.Kind == "" || a.Field.Equal(b.Field))
	})
}

// known returns the type in which a column is written. If all rows are null, it has
// none of its own.
func known(c format.Column) format.Column {
	if c.Kind == "" {
		c.Kind, c.Field.Type = ipcfile.Number, batch.Float64
	}
	if len(c.Shape) == 1 && c.Shape[0] == 0 { // all rows are empty lists
		c.Shape = []int{-1}
	}
	return c
}

// misfit returns the error for rows that need wider types than all others.
func misfit(need, have []format.Column) error {
	for i, c := range need {
		if i == len(have) || !sameTypes(need[i:i+1], have[i:i+1]) {
			return fmt.Errorf("column %q is %v in some rows, and %v in others: lists in lists must have the same length", c.Name, c, have[min(i, len(have)-1)])
		}
	}
	return nil
}

// Merge returns types that also hold the columns that Survey has found in a part.
func Merge(types, columns []format.Column, p format.Part) ([]format.Column, error) {
	return merge(types, columns, mergerOf(p))
}
