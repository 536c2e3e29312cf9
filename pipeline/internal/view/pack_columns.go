package view

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards"
)

// This file determines the columns of packed batches. There are three groups, in this order:
//
//  1. Per-token columns: input_ids, labels, position_ids, and any others that the documents have.
//  2. Boundary columns, which tell the model where the documents end: attentionColumns and seq_idx.
//  3. Kept columns: those named in Packing.Keep, which need not have one value per token.
//
// r.encodesValues (Options.Whole) means that the caller takes the packed rows one by one, instead of as batches.

// These are the indices of the first three per-token columns.
const (
	idsColumn = iota
	labelsColumn
	positionsColumn
)

// sequenceIndex is the name of the column that maps each token in a packed batch to the index of its document.
const sequenceIndex = "seq_idx"

// attentionColumns are the arguments of variable-length attention: the offsets of all documents in the batch, and the
// length of the longest one.
var attentionColumns = []shards.Column{
	{Field: batch.Field{Name: "cu_seq_lens_q", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "cu_seq_lens_k", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "max_length_q", Type: batch.Int32}, Kind: "scalar"},
	{Field: batch.Field{Name: "max_length_k", Type: batch.Int32}, Kind: "scalar"},
}

// initPackedColumns computes the batch schema for a dataset that uses sequence packing and stores it in r.Columns.
func (r *Reader) initPackedColumns(ctx context.Context) error {
	if err := r.checkRequestedColumnsExist(ctx); err != nil {
		return err
	}
	if err := r.addPerTokenColumns(); err != nil {
		return err
	}
	if err := r.initPackedPadValues(); err != nil {
		return err
	}
	r.addBoundaryColumns()
	if err := r.addKeptColumns(); err != nil {
		return err
	}
	for _, t := range r.tables { // report the stored columns that are in none of the three groups
		for _, name := range slices.Concat(t.omittedArrays, t.omittedImages) {
			t.warnColumnOmitted(name)
		}
	}
	return nil
}

// checkRequestedColumnsExist verifies that the columns named in Packing.Keep and Options.Fill exist. A stream may have
// to read more documents to find them.
func (r *Reader) checkRequestedColumnsExist(ctx context.Context) error {
	// Search for kept columns first. A document with pixel_values, for example, also has token_type_ids, which
	// Options.Fill may name.
	for _, name := range r.keptColumns() {
		if err := r.checkKeptColumnExists(ctx, name); err != nil {
			return err
		}
	}
	for _, t := range r.tables {
		if err := r.checkFillColumnsExist(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// addPerTokenColumns appends input_ids, labels, position_ids and any other per-token columns to r.Columns. It returns
// an error if the sources have incompatible columns.
func (r *Reader) addPerTokenColumns() error {
	for _, name := range []string{inputIDs, labels, positionIDs} {
		r.Columns = append(r.Columns, int64ListColumn(name))
	}
	for _, t := range r.tables {
		if err := r.prepareForPacking(t); err != nil {
			return err
		}
	}
	// Append the remaining per-token columns, which all tables must have in common.
	if err := r.matchColumns(r.isSpecialColumn); err != nil {
		return err
	}
	for i, c := range r.Columns { // every packed row has the same length
		r.Columns[i].Shape = withLength(c.Shape, r.set.packing.Length)
	}
	return nil
}

// prepareForPacking determines which columns of t provide the tokens, the labels and the loss mask.
func (r *Reader) prepareForPacking(t *sourceTable) error {
	// An optional column is one that documents may omit. Give t the optional columns that only other tables store.
	if err := r.addMissingOptionalColumns(t); err != nil {
		return err
	}
	if t.isOptional(t.lossMask) { // the mask may be one of those columns, in which case Pack has not checked it
		if err := t.checkLossMask(t.lossMask, t.effectiveColumns()); err != nil {
			return err
		}
	}
	const tokensIndex = 0 // a table that is opened for packing has its tokens first
	labelsIndex := columnIndex(t.Columns(), labels)
	if labelsIndex < 0 { // without stored labels, the tokens serve as labels
		labelsIndex = tokensIndex
	} else if !isIntegerList(t.Columns()[labelsIndex]) {
		return fault.Optionf("pipeline: %s: cannot pack column %s: a column named labels must contain lists of integers; "+
			"rename the column, or exclude it with Options.Columns", t.name, describeColumn(t.Columns()[labelsIndex]))
	}
	const generated = -1 // the column is not read from the table
	// columnMap maps each column of the batches to a column of t.
	t.columnMap = []int{idsColumn: tokensIndex, labelsColumn: labelsIndex, positionsColumn: generated}
	t.findLossMasks()
	return nil
}

// isSpecialColumn reports whether sequence packing handles the named column of t specially, as it does tokens and
// labels, rather than copying it as ordinary per-token data.
func (r *Reader) isSpecialColumn(t *sourceTable, name string) bool {
	if name == t.tokenColumn || name == labels {
		return true
	}
	// A stored seq_idx is ignored if this Reader generates one, or if Packing.Flatten asks for a generated one.
	isIgnoredSequenceIndex := name == sequenceIndex && (r.addsSequenceIndex() || r.set.packing.Flatten)
	return isIgnoredSequenceIndex || r.isOmittedLossMask(t, name) || t.keepsColumn(name)
}

// addsSequenceIndex reports whether packed batches include a generated seq_idx column, which maps each token to its
// document.
func (r *Reader) addsSequenceIndex() bool {
	if r.encodesValues {
		// Within a single row, generated positions show where each document starts, by restarting at 0. Kept
		// positions may not, so they need seq_idx.
		return slices.Contains(r.keptColumns(), positionIDs)
	}
	return r.set.packing.Flatten
}

// initPackedPadValues sets the padding value for each per-token column of a packed batch. It returns an error if the
// sources use different padding tokens.
func (r *Reader) initPackedPadValues() error {
	pad := map[string]float64{} // the defaults, which Options.Pad may override
	for _, c := range r.Columns {
		pad[c.Name] = 0
	}
	pad[inputIDs] = float64(r.set.packing.Pad)
	pad[labels] = ignoredLabel
	for _, s := range r.set.findNodes(performsPacking) {
		if s.packing.Pad != r.set.packing.Pad {
			return s.errorf("cannot combine sources that are packed with different padding tokens (%d and %d); "+
				"use the same padding token for all sources", s.packing.Pad, r.set.packing.Pad)
		}
	}
	return r.initPadValues(pad, isList)
}

// performsPacking reports whether s packs documents itself, as opposed to selecting from or combining datasets that are
// already packed.
func performsPacking(s *Set) bool {
	isPackedStream := s.table != nil && s.packing != nil // a stream packs its own rows, so it has no plan
	return s.plan != nil || isPackedStream
}

// addBoundaryColumns appends the columns that mark document boundaries in a packed batch, such as cu_seq_lens_q and
// seq_idx, to r.Columns.
func (r *Reader) addBoundaryColumns() {
	if !r.encodesValues { // attentionColumns describe an entire batch, so individually read rows do not get them
		r.Columns = append(r.Columns, attentionColumns...)
	}
	if r.addsSequenceIndex() {
		field := batch.Field{Name: sequenceIndex, Type: batch.Int32, Shape: []int{r.set.packing.Length}}
		r.Columns = append(r.Columns, shards.Column{Field: field, Kind: "number"})
	}
}
