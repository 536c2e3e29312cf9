package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// This file determines the columns of unpacked batches, whose rows may be plain or bucketed. merge.go builds those
// batches.
//
// Bucketing groups rows of similar length. schema.BucketColumn and each table's tokenColumn name the list column that
// is measured. They are "" without buckets. If the user supplies the lengths, they hold the placeholder
// explicitLengthsMarker.

// ignoredLabel is the label that the loss function ignores.
const ignoredLabel = document.IgnoredLabel

// initUnpackedColumns computes the batch schema and padding values for a dataset that does not use sequence packing.
func (s *schema) initUnpackedColumns() error {
	if err := s.matchUnpackedColumns(); err != nil {
		return err
	}
	s.warnUnconvertedFloats()
	if err := s.checkSameBucketing(); err != nil {
		return err
	}
	s.makePaddedListsRagged()
	s.FixedLists = s.fixedLists()
	// Plain rows get no default padding. Nor do rows that are read individually (Options.Whole).
	if !s.set.isBucketed || s.encodesValues {
		return s.initPadValues(nil, isRagged)
	}
	// Give bucketed batches what Hugging Face transformers models expect: an attention mask, int64 tokens and padding.
	maskedColumn := s.attentionMaskSource()
	canBuildMask := maskedColumn != explicitLengthsMarker
	if canBuildMask && !hasColumn(s.Columns, attentionMask) {
		s.addAttentionMask(maskedColumn)
	}
	s.widenTokenColumns()
	if err := s.checkTokensCanBePadded(maskedColumn); err != nil {
		return err
	}
	return s.initPadValues(s.defaultBucketPads(), isRagged)
}

// checkSameBucketing returns an error unless each table is bucketed by the same column as the first one.
func (s *schema) checkSameBucketing() error {
	for _, t := range s.tables {
		if t.tokenColumn == s.BucketColumn {
			continue
		}
		if t.tokenColumn == explicitLengthsMarker || s.BucketColumn == explicitLengthsMarker {
			return fmt.Errorf("pipeline: source %d (%s) and source 0 are bucketed differently: "+
				"one by explicit lengths and the other by token count; use the same method for both", t.index, t.name)
		}
		return fmt.Errorf("pipeline: source %d (%s) is bucketed by column %q, "+
			"but source 0 is bucketed by column %q; use the same column for all sources",
			t.index, t.name, t.tokenColumn, s.BucketColumn)
	}
	return nil
}

// makePaddedListsRagged marks the list columns in Options.Pad as ragged (variable-length), because only ragged columns
// are padded. User code may have returned them with a fixed shape.
func (s *schema) makePaddedListsRagged() {
	for i, c := range s.Columns {
		padsColumn := func(t *sourceTable) bool {
			_, ok := t.opts.Pad[c.Name]
			return ok
		}
		if isList(c) && slices.ContainsFunc(s.tables, padsColumn) {
			s.Columns[i].Shape = withLength(c.Shape, -1) // -1 means a variable length
		}
	}
}

// attentionMaskSource returns the name of the token column from which to generate the attention mask. This is input_ids,
// or else the column that rows are bucketed by, unless that has the labels of a column named tokens. If the user supplied
// the row lengths and there is no input_ids, it returns the placeholder explicitLengthsMarker.
func (s *schema) attentionMaskSource() string {
	hasList := func(name string) bool {
		i := columnIndex(s.Columns, name)
		return i >= 0 && isList(s.Columns[i])
	}
	switch {
	case hasList(inputIDs):
		return inputIDs
	case isLabelColumn(s.BucketColumn) && hasList("tokens"):
		return "tokens"
	}
	return s.BucketColumn
}

// addAttentionMask adds an attention_mask column to the batch schema. The mask is generated when a batch is built, by
// writing a 1 for each token in tokenColumn.
func (s *schema) addAttentionMask(tokenColumn string) {
	mask := int64ListColumn(attentionMask)
	if s.isUnpaddedInput(tokenColumn) {
		mask.Shape = s.Columns[columnIndex(s.Columns, tokenColumn)].Shape[:1:1]
	}
	s.Columns = append(s.Columns, mask)
	for _, t := range s.tables {
		t.columnMap = append(t.columnMap, columnIndex(t.effectiveColumns(), tokenColumn))
	}
	s.addsMask = true
}

// isUnpaddedInput reports whether tokenColumn has a fixed shape, while the rows are bucketed by another list.
func (s *schema) isUnpaddedInput(tokenColumn string) bool {
	if s.BucketColumn == tokenColumn || s.BucketColumn == explicitLengthsMarker {
		return false
	}
	return !s.Columns[columnIndex(s.Columns, tokenColumn)].Ragged()
}

// isLabelColumn reports whether transformers takes a column with this name for the labels.
func isLabelColumn(name string) bool { return name == labels || name == "label" || name == "label_ids" }

// widenTokenColumns changes the type of the tokens, labels and attention mask to int64. Labels with another name than
// "labels" keep their type if it can represent ignoredLabel.
func (s *schema) widenTokenColumns() {
	for i, c := range s.Columns {
		isUsualName := slices.Contains([]string{inputIDs, "tokens", labels, attentionMask}, c.Name)
		needsSign := isRagged(c) && !value.CanRepresent(c.Type, defaultBucketPad(c))
		if isIntegerList(c) && (isUsualName || needsSign) {
			s.Columns[i].Type = batch.Int64
		}
	}
}

// defaultBucketPads returns the default padding value of each ragged column.
func (s *schema) defaultBucketPads() map[string]float64 {
	pads := map[string]float64{}
	for _, c := range s.Columns {
		if isRagged(c) {
			pads[c.Name] = defaultBucketPad(c)
		}
	}
	return pads
}

// defaultBucketPad returns the default padding value for c in length-bucketed batches: ignoredLabel for integer labels,
// and 0 otherwise.
func defaultBucketPad(c storage.Column) float64 {
	if isLabelColumn(c.Name) && isIntegerList(c) {
		return ignoredLabel
	}
	return 0
}
