package tfrecord

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// features has what is known of each feature.
type features map[string]traits

// traits say what a feature has in some row.
type traits uint8

const (
	several  traits = 1 << iota // more than one value
	notImage                    // bytes that aren't an image
	notText                     // bytes that aren't text
	given                       // by Part.Typed, so the file may lack it
)

// featuresOf returns the features that give these columns.
func featuresOf(columns []format.Column) features {
	all := features{}
	for _, c := range columns {
		switch {
		case c.IsList():
			all[c.Name] = several | notImage | notText
		case c.Kind == ipcfile.Image:
			all[c.Name] = notText
		case c.Kind == ipcfile.Text:
			all[c.Name] = notImage
		default:
			all[c.Name] = notImage | notText
		}
		all[c.Name] |= given
	}
	return all
}

func traitsOf(steps []feature, inSequence bool) (t traits) {
	if inSequence {
		return several
	}
	if steps[0].len() > 1 {
		t = several
	}
	for _, v := range steps[0].bytes {
		if len(v) > 0 && !format.IsImage(v) {
			t |= notImage
		}
		if !utf8.Valid(v) || bytes.IndexByte(v, 0) >= 0 {
			t |= notText
		}
	}
	return t
}

// read reads the rows of a file.
func (all features) read(ctx context.Context, file *format.File, set *format.Set, write func([]format.Column) error) error {
	rows := format.NewRows(file.Name, write)
	names := slices.Sorted(maps.Keys(all)) // they have no order in the file
	values := map[string]any{}
	err := eachRecord(ctx, file, math.MaxInt, func(example []byte) error {
		clear(values)
		err := eachFeature(example, func(name string, steps []feature, inSequence bool) (err error) {
			t, ok := all[name]
			switch {
			case set.Mode.Streamed && !set.Wanted.Has(name):
				return nil
			case set.Mode.Streamed && !ok: // the stream reports the new column
				list, err := several.value(steps, inSequence)
				return cmp.Or(err, rows.Set(name, list))
			case !ok || traitsOf(steps, inSequence)&^t != 0:
				return &format.TypeError{Column: name, Err: fmt.Errorf("feature %q: %w", name, format.ErrType)}
			}
			values[name], err = t.value(steps, inSequence)
			return err
		})
		for _, name := range names {
			value, present := values[name]
			lacks := set.Mode.Streamed && !present && all[name]&given != 0 // the stream must see that
			if err == nil && !lacks {
				err = rows.Set(name, value)
			}
		}
		if err != nil {
			return err
		}
		return rows.End()
	})
	if err != nil {
		return err
	}
	if set.Mode.Streamed && rows.Width() == 0 {
		rows.Column("") // rows need a column, and the stream ignores this one
	}
	return rows.Flush()
}

// value returns the value of a column.
func (t traits) value(steps []feature, inSequence bool) (any, error) {
	if inSequence {
		return listOf(steps)
	}
	f := steps[0]
	switch {
	case t&several != 0:
		return f.list()
	case len(f.ints) > 0:
		return f.ints[0], nil
	case len(f.floats) > 0:
		return batch.Values("", f.floats), nil
	case len(f.bytes) == 0:
		return nil, nil
	case t&notImage == 0:
		return format.Image(f.bytes[0]), nil
	case t&notText == 0:
		return format.Text(f.bytes[0]), nil
	}
	return f.bytes[0], nil
}
