package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// This file determines the columns of unpacked batches, whose rows may be plain or bucketed. merge.go builds those
// batches.
//
// Bucketing groups rows of similar length. Reader.BucketColumn and each table's tokenColumn name the list column that
// is measured. They are "" without buckets. If the user supplies the lengths, they hold the placeholder
// explicitLengthsMarker.

// ignoredLabel is the label that the loss function ignores.
const ignoredLabel = -100

// initUnpackedColumns computes the batch schema and padding values for a dataset that does not use sequence packing.
func (r *Reader) initUnpackedColumns() error {
	if err := r.matchUnpackedColumns(); err != nil {
		return err
	}
	r.warnUnconvertedFloats()
	if err := r.checkSameBucketing(); err != nil {
		return err
	}
	r.makePaddedListsRagged()
	// Plain rows get no default padding. Nor do rows that are read individually (Options.Whole).
	if !r.set.isBucketed || r.encodesValues {
		return r.initPadValues(nil, isRagged)
	}
	// Give bucketed batches what Hugging Face transformers models expect: an attention mask, int64 tokens and padding.
	maskedColumn := r.attentionMaskSource()
	canBuildMask := maskedColumn != explicitLengthsMarker
	if canBuildMask && !hasColumn(r.Columns, attentionMask) {
		r.addAttentionMask(maskedColumn)
	}
	r.widenTokenColumns()
	if err := r.checkTokensCanBePadded(maskedColumn); err != nil {
		return err
	}
	return r.initPadValues(r.defaultBucketPads(), isRagged)
}

// checkSameBucketing returns an error unless each table is bucketed by the same column as the first one.
func (r *Reader) checkSameBucketing() error {
	for _, t := range r.tables {
		if t.tokenColumn == r.BucketColumn {
			continue
		}
		if t.tokenColumn == explicitLengthsMarker || r.BucketColumn == explicitLengthsMarker {
			return fmt.Errorf("pipeline: source %d (%s) and source 0 are bucketed differently: "+
				"one by explicit lengths and the other by token count; use the same method for both", t.index, t.name)
		}
		return fmt.Errorf("pipeline: source %d (%s) is bucketed by column %q, "+
			"but source 0 is bucketed by column %q; use the same column for all sources",
			t.index, t.name, t.tokenColumn, r.BucketColumn)
	}
	return nil
}

// makePaddedListsRagged marks the list columns in Options.Pad as ragged (variable-length), because only ragged columns
// are padded. User code may have returned them with a fixed shape.
func (r *Reader) makePaddedListsRagged() {
	for i, c := range r.Columns {
		padsColumn := func(t *sourceTable) bool {
			_, ok := t.opts.Pad[c.Name]
			return ok
		}
		if isList(c) && slices.ContainsFunc(r.tables, padsColumn) {
			r.Columns[i].Shape = withLength(c.Shape, -1) // -1 means a variable length
		}
	}
}

// attentionMaskSource returns the name of the token column from which to generate the attention mask. This is the
// column that rows are bucketed by, or input_ids if the user supplied the row lengths. If there is no such column, it
// returns the placeholder explicitLengthsMarker.
func (r *Reader) attentionMaskSource() string {
	if r.BucketColumn != explicitLengthsMarker {
		return r.BucketColumn
	}
	if i := columnIndex(r.Columns, inputIDs); i >= 0 && isList(r.Columns[i]) {
		return inputIDs
	}
	return explicitLengthsMarker
}

// addAttentionMask adds an attention_mask column to the batch schema. The mask is generated when a batch is built, by
// writing a 1 for each token in tokenColumn.
func (r *Reader) addAttentionMask(tokenColumn string) {
	r.Columns = append(r.Columns, int64ListColumn(attentionMask))
	for _, t := range r.tables {
		t.columnMap = append(t.columnMap, columnIndex(t.effectiveColumns(), tokenColumn))
	}
	r.addsMask = true
}

// widenTokenColumns changes the type of the tokens, labels and attention mask to int64.
func (r *Reader) widenTokenColumns() {
	for i, c := range r.Columns {
		if isIntegerList(c) && slices.Contains([]string{inputIDs, "tokens", labels, attentionMask}, c.Name) {
			r.Columns[i].Type = batch.Int64
		}
	}
}

// defaultBucketPads returns the default padding value of each ragged column.
func (r *Reader) defaultBucketPads() map[string]float64 {
	pads := map[string]float64{}
	for _, c := range r.Columns {
		if isRagged(c) {
			pads[c.Name] = defaultBucketPad(c)
		}
	}
	return pads
}

// defaultBucketPad returns the default padding value for c in length-bucketed batches: ignoredLabel for integer labels,
// and 0 otherwise.
func defaultBucketPad(c shards.Column) float64 {
	if c.Name == labels && isIntegerList(c) {
		return ignoredLabel
	}
	return 0
}
