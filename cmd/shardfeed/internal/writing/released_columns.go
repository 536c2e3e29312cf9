package writing

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// A column describes a column of some rows.
type column struct {
	batch.Field
	Kind  string `json:"kind,omitempty"`  // as in shards.Column, but "" for numbers
	Empty bool   `json:"empty,omitempty"` // whether all rows are empty lists, which fit any type
	// Large is one of the column's integers that float64 would round, or "". Such a column can't become float64.
	Large    string `json:"large,omitempty"`
	Negative bool   `json:"negative,omitempty"` // whether it has an int64 below 0
	traits
	classNames
}

// equal reports whether both columns are stored alike.
func (c column) equal(d column) bool {
	a, b := c.meaning(), d.meaning()
	return c.Field.Equal(d.Field) && c.Kind == d.Kind && a.Bool == b.Bool && a.List == b.List && a.Unit == b.Unit && c.ClassesOf == d.ClassesOf
}

// holds describes the values of a column's key, for errors.
func (c column) holds() string {
	if c.isPlain() {
		return c.stores()
	}
	if c.Holds == "int" {
		return "an integer wider than 64 bits"
	}
	return "a " + c.Holds
}

// stores describes the values of a flat column, for errors.
func (c column) stores() string {
	return cmp.Or(map[string]string{"string": "text", "binary": "bytes", "image": "an image", "bool": "bool", jsonKind: "JSON"}[c.Kind], c.Type.String())
}

func names(columns []column) (all []string) {
	for _, c := range columns {
		all = append(all, c.Name)
	}
	return all
}

// merge returns the columns that hold the rows of both, or an error if no columns can. The keys keep
// their order in before.
func merge(before, now []column) ([]column, error) {
	if len(now) == 0 {
		return before, nil
	}
	more, moreNames := byKey(now)
	if len(before) == 0 {
		return withoutClashes(more), nil
	}
	keys, keyNames := byKey(before)
	for i, name := range keyNames {
		k := i
		if len(more) != len(keys) {
			k = -1
		} else if moreNames[k] != name {
			k = slices.Index(moreNames, name)
		}
		if k < 0 {
			return nil, fmt.Errorf("the row has columns %q, but earlier rows have %q; "+
				"all rows must have the same columns", moreNames, keyNames)
		}
		var err error
		if keys[i], err = mergeKey(keys[i], more[k]); err != nil {
			return nil, err
		}
	}
	return withoutClashes(keys), nil
}

// mergeColumn returns the flat column that holds the rows of both. Lists become ragged if their
// lengths differ, and numbers of different types are widened.
func mergeColumn(old, now column) (merged column, err error) {
	merged = old
	typed := !old.Empty && !now.Empty
	if typed {
		if old.Unit != now.Unit {
			return old, fmt.Errorf("column %q mixes date or time values with values of a different type; "+
				"convert them to a single type", now.Name)
		}
		if merged, err = widen(old, now); err != nil {
			return old, err
		}
		merged.classNames = old.classNames.with(now.classNames)
		if old.SourceUnit != now.SourceUnit {
			merged.SourceUnit = 0
		}
	}
	switch {
	case typed && slices.Equal(now.Shape, old.Shape):
		return merged, nil
	case len(now.Shape) == 0 || len(old.Shape) == 0 || typed && !slices.Equal(now.Shape[1:], old.Shape[1:]):
		return old, fmt.Errorf("column %q has shape %v, but had shape %v in earlier rows; "+
			"only the first dimension may vary, so pad or resize the arrays (for images, return PIL images instead)", now.Name, now.Shape, old.Shape)
	case !typed && (old.isBytes() || now.isBytes()):
		return old, fmt.Errorf("column %q mixes lists with text, bytes or images; convert the values to a single type", now.Name)
	case old.Empty && !now.Empty:
		merged = now
	}
	merged.Shape = append([]int{-1}, merged.Shape[1:]...)
	return merged, nil
}

// isBytes reports whether the rows are text, bytes or images.
func (c column) isBytes() bool { return c.Kind == "string" || c.Kind == "binary" || c.Kind == "image" }

// stepOf returns a step with the rows from first up to end.
func stepOf(first, end int) batch.Step {
	step := batch.Step{Samples: make([]int, end-first)}
	for i := range step.Samples {
		step.Samples[i] = first + i
	}
	return step
}
