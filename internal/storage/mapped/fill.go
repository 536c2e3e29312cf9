package mapped

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// setFillValues sets the value that replaces nulls in each column, according to the table's options. If Options.Nulls
// is set, the default is 0.
func (t *Table) setFillValues(columns []ipcfile.Column) (err error) {
	o, unused := t.opts, map[string]bool{}
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(o.Fill)), maps.Keys(o.FillText)) {
		unused[name] = true
	}
	delete(unused, schema.Wildcard)
	t.fills = make([]schema.NullFill, len(columns))
	for i := range columns {
		c := &columns[i]
		delete(unused, c.Field.Name)
		if o.KeepsNested(string(c.Kind)) {
			maps.DeleteFunc(unused, func(name string, _ bool) bool { return strings.HasPrefix(name, c.Field.Name+".") })
		} else if t.fills[i], err = o.NullFill(schema.Column{Field: c.Field, Kind: string(c.Kind)}); err != nil {
			return err
		}
		allowsNulls := (o.Nulls || o.nullsAreBadRows()) && t.fills[i].TypeErr == nil || o.isCountingNulls
		c.Fill = t.fills[i].Value
		c.FillsOnlyRows = c.Fill == nil && !allowsNulls && c.Field.Ragged() && slices.Contains(o.Optional, c.Field.Name)
		if c.Fill == nil && allowsNulls || c.FillsOnlyRows {
			c.Fill = make([]byte, c.Field.Type.Size())
		}
	}
	if len(unused) > 0 && !o.LooseFill {
		return fault.Optionf("shards: fill values are specified for columns that are not read: %q; "+
			"correct the column names, or remove these values from Options.Fill",
			slices.Sorted(maps.Keys(unused)))
	}
	return nil
}

// nullsAreBadRows reports whether a null without a fill value should fail only the row that contains it, instead of
// the whole table.
func (o Options) nullsAreBadRows() bool { return o.Archive && o.SkipBad && !o.Nulls && !o.Whole }

// hasFillValue reports whether the user specified a replacement for nulls in the batch column with the given index.
func (t *Table) hasFillValue(column int) bool {
	return !slices.ContainsFunc(t.members[column], func(k int) bool { return t.fills[k].Value == nil })
}

// fillText returns the column's replacement text if the given row of values is null. It returns "" if the row is not
// null or no replacement text is set.
func (t *Table) fillText(column int, values *ipcfile.Values, row int) string {
	if text := t.fills[column].Text; text != "" && values.IsNull(row, 1) {
		return text
	}
	return ""
}

// NeedsFloat wraps an error about nulls that can be fixed by converting Columns to float64, which can represent the
// requested fill values.
type NeedsFloat struct {
	error
	Columns []string
}

// Unwrap returns the underlying error.
func (e *NeedsFloat) Unwrap() error { return e.error }

// expandNullError extends an *ipcfile.NullError in err to list every column with unhandled nulls, which it finds by
// reopening the files. It returns a *NeedsFloat if a fill value is invalid for its column's type. Other errors are
// returned unchanged.
func expandNullError(ctx context.Context, err error, files Files, opts Options) error {
	nullErr, ok := errors.AsType[*ipcfile.NullError](err)
	if !ok {
		return err
	}
	opts.isCountingNulls, opts.Checksums, opts.Notes = true, false, note.Discard
	t, openErr := Open(ctx, files, opts)
	if openErr != nil {
		return err
	}
	defer t.Close()
	var floatColumns []string
	for i, fill := range t.fills {
		nulls, name := 0, t.columns[i].Field.Name
		for _, r := range t.records {
			nulls += r.values[i].Nulls
		}
		allowsNulls := (opts.Nulls || opts.nullsAreBadRows()) && fill.TypeErr == nil
		handlesNulls := fill.Value != nil || allowsNulls
		if nulls == 0 || handlesNulls {
			continue
		}
		nullErr.Columns = append(nullErr.Columns, fmt.Sprintf("%q (%d)", name, nulls))
		if fill.TypeErr != nil {
			nullErr.FillErr = fill.TypeErr
		}
		if fill.TypeErr != nil && opts.Hashes[name] == 0 { // float64 would round large hash codes
			floatColumns = append(floatColumns, name)
		}
	}
	if floatColumns != nil {
		return &NeedsFloat{err, floatColumns}
	}
	return err
}
