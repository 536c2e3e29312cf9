package view

import (
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
)

// This file validates Options.PadMultiple, which rounds the padded length of a batch up to a multiple.

// padMultiple returns Options.PadMultiple, which is the same for all tables.
func (r *Reader) padMultiple() int { return r.tables[0].opts.PadMultiple }

// checkPadMultiple fails if Options.PadMultiple differs between sources, has no effect, or cannot be satisfied.
func (r *Reader) checkPadMultiple() error {
	multiple := r.padMultiple()
	hasPadding := r.set.buckets || r.set.packing != nil || r.whole // with Options.Whole, the caller does the padding
	for _, t := range r.tables {
		if t.opts.PadMultiple != multiple {
			return fault.Optionf("pipeline: Options.PadMultiple is %d for source %d (%s), but %d for source 0; "+
				"use the same value for all sources", t.opts.PadMultiple, t.number, t.name, multiple)
		}
		hasPadding = hasPadding || len(t.opts.Pad) > 0
	}
	if multiple > 0 && !hasPadding {
		return fault.Optionf("pipeline: Options.PadMultiple has no effect because no column is padded; " +
			"set a padding value in Options.Pad")
	}
	if p := r.set.packing; p != nil && padding.Length(p.Length, multiple) != p.Length {
		return fault.Optionf("pipeline: Options.PadMultiple %d does not divide the packed length %d; "+
			"omit the option, or change the packed length", multiple, p.Length)
	}
	return padding.Check(multiple)
}

// checkMasked fails if Options.PadMultiple is set and the named token column has a fixed shape. Such a column is not
// padded, so the attention mask that bucketing adds would be longer than the tokens.
func (r *Reader) checkMasked(tokens string) error {
	i := columnIndex(r.Columns, tokens)
	if r.padMultiple() > 0 && i >= 0 && !r.Columns[i].Ragged() {
		return fault.Optionf("pipeline: Options.PadMultiple is set, but column %q has a fixed shape and is not padded automatically; "+
			"add this column and all other per-token columns to Options.Pad", tokens)
	}
	return nil
}
