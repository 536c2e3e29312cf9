package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/keep"
)

// This file warns when packing changes what the model receives. Each warning is issued once for all sources.

// warnOfLeftOut warns that a table's column of arrays isn't in the batches.
func (t *table) warnOfLeftOut(column string) {
	message := "column %q is omitted from packed batches because it does not have one value per token; " +
		"add it to Packing.Keep if the model requires it, or remove it; " + keep.FillAdvice
	switch {
	case slices.Contains([]string{inputIDs, attentionMask}, column) || slices.Contains(t.warnedOf, column):
		return // packing is expected to replace this column, or a more specific warning was issued
	case slices.Contains(t.leftOutImages, column):
		message = "image column %q is omitted from packed batches; " +
			"if the model requires the images, convert them to arrays in a Stream transform and add those to " +
			"Packing.Keep, or else remove the column"
	case slices.Contains(keep.TokenTypes, column):
		message = "column %q is omitted from packed batches because it does not have one value per token in the first " +
			"documents; provide either one value per token or an empty list; " + keep.FillAdvice
	case column == positionIDs:
		message = "packing replaces column %q with positions that start at 0 in each document; " +
			"add the column to Packing.Keep to preserve its values, or remove it"
	}
	t.warned.Do("left out "+column, func() { t.opts.Warn(t.name + ": " + fmt.Sprintf(message, column)) })
}

// warnOfFlattened warns if a column in Packing.Keep has one number per token, and so should be packed normally.
// Only the first batch with a list in that column is checked, because a later batch could match by chance.
// values[i] contains the column's values for segments[i], which is one document or the padding of a row.
func (r *Reader) warnOfFlattened(column string, values []keptValues, segments []segment) {
	if column == positionIDs || !slices.ContainsFunc(values, func(v keptValues) bool { return v.items > 1 }) {
		return
	}
	r.warned.Do("flattened "+column, func() {
		for i, v := range values {
			hasScalarItems := len(v.data) == v.items*v.of.Size()
			isPerToken := v.items == segments[i].length && hasScalarItems
			if v.items > 0 && !isPerToken {
				return
			}
		}
		r.tables[0].opts.Warn(fmt.Sprintf("per-token column %q is flattened by Packing.Keep and will not line up with input_ids; "+
			"remove it from Packing.Keep; "+keep.FillAdvice, column))
	})
}

// warnOfSplit warns that a document with a loss mask was split, which may separate a completion from its prompt.
// attention_mask is exempt, because it only marks padding.
func (t *table) warnOfSplit() {
	if t.lossMask == "" || t.lossMask == attentionMask {
		return
	}
	t.warned.Do("split", func() {
		t.opts.Warn(fmt.Sprintf(`%s: packing split a document with loss mask %q across rows, `+
			`so the model may be trained on a completion without its prompt; `+
			`use strategy "best_fit", and either increase the packed length or set Packing.TooLong to "drop"`,
			t.name, t.lossMask))
	})
}
