package writing

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// A column describes a column of some rows.
type column struct {
	batch.Field
	Kind  string `json:"kind,omitempty"`  // as in shards.Column, but "" for numbers
	Empty bool   `json:"empty,omitempty"` // whether all rows are empty lists, which fit any type
	// Large is an integer of these rows that float64 would round, or "".
	Large string `json:"large,omitempty"`
	classNames
}

// equal reports whether both columns are stored alike.
func (c column) equal(d column) bool {
	return c.Field.Equal(d.Field) && c.Kind == d.Kind && c.ClassesOf == d.ClassesOf
}

func (c column) holds() string {
	return cmp.Or(map[string]string{"string": "text", "binary": "bytes", "image": "an image"}[c.Kind], c.Type.String())
}

func names(columns []column) (all []string) {
	for _, c := range columns {
		all = append(all, c.Name)
	}
	return all
}

// merge returns the columns that hold the rows of both, in the order of before. Lists become
// ragged if their lengths differ, and numbers of different types are widened.
func merge(before, now []column) ([]column, error) {
	if len(before) == 0 {
		return now, nil
	}
	if len(now) == 0 {
		return before, nil
	}
	merged := slices.Clone(before)
	for i, old := range before {
		k := i
		if len(now) != len(before) {
			k = -1
		} else if now[k].Name != old.Name {
			k = slices.Index(names(now), old.Name)
		}
		if k < 0 {
			return nil, fmt.Errorf("its columns are %q, and %q before: give all rows the same columns", names(now), names(before))
		}
		c := now[k]
		typed := !old.Empty && !c.Empty
		if typed {
			var err error
			merged[i], err = widen(old, c)
			if err != nil {
				return nil, err
			}
			merged[i].classNames = old.classNames.with(c.classNames)
		}
		switch {
		case typed && slices.Equal(c.Shape, old.Shape):
			continue
		case len(c.Shape) == 0 || len(old.Shape) == 0 || typed && !slices.Equal(c.Shape[1:], old.Shape[1:]):
			return nil, fmt.Errorf("column %q has the shape %v, and %v before: only the first dimension may differ. Make the others equal, or return PIL images", c.Name, c.Shape, old.Shape)
		case old.Empty && !c.Empty:
			merged[i] = c
		}
		merged[i].Shape = append([]int{-1}, merged[i].Shape[1:]...)
	}
	return merged, nil
}

// fit returns data with the columns that merge has made of its own and others.
func fit(data []batch.Column, columns []column) (fitted []batch.Column, err error) {
	for i, want := range columns {
		if data[i].Name != want.Name {
			i = slices.IndexFunc(data, func(c batch.Column) bool { return c.Name == want.Name })
		}
		c := data[i]
		if want.Ragged() && !c.Ragged() {
			c.Offsets = make([]int32, c.Rows+1)
			for i := range c.Offsets {
				c.Offsets[i] = int32(i * c.Shape[0])
			}
		}
		c.Data, err = valuesAs(c, want.Type)
		if err != nil {
			return nil, err
		}
		c.Field = want.Field
		fitted = append(fitted, c)
	}
	return fitted, nil
}

// writeFitted writes data to w with these columns.
func writeFitted(w *shards.Writer, data []batch.Column, columns []column) error {
	fitted, err := fit(data, columns)
	if err != nil {
		return err
	}
	return w.Write(fitted...)
}

// copyTable writes the table in dir to w with these columns, which may be ragged or wider.
func copyTable(ctx context.Context, w *shards.Writer, dir string, columns []column) error {
	table, err := shards.Open(dir, shards.Options{})
	if err != nil {
		return err
	}
	defer table.Close()
	const rows = 64
	for first := 0; first < table.Len(); first += rows {
		b, err := table.Read(ctx, stepOf(first, min(first+rows, table.Len())))
		if err != nil {
			return err
		}
		var data []batch.Column
		for i := range columns {
			data = append(data, b.Layout.At(b.Slab, i))
		}
		err = writeFitted(w, data, columns)
		b.Release()
		if err != nil {
			return err
		}
	}
	return nil
}

// stepOf returns a step with the rows from first up to end.
func stepOf(first, end int) batch.Step {
	step := batch.Step{Samples: make([]int, end-first)}
	for i := range step.Samples {
		step.Samples[i] = first + i
	}
	return step
}
