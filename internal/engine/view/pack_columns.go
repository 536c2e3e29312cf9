package view

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage"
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
var attentionColumns = []storage.Column{
	{Field: batch.Field{Name: "cu_seq_lens_q", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "cu_seq_lens_k", Type: batch.Int32, Shape: []int{-1}}, Kind: "offsets"},
	{Field: batch.Field{Name: "max_length_q", Type: batch.Int32}, Kind: "scalar"},
	{Field: batch.Field{Name: "max_length_k", Type: batch.Int32}, Kind: "scalar"},
}

// initPackedColumns computes the batch schema for a dataset that uses sequence packing and stores it in p.Columns.
func (p *packer) initPackedColumns(ctx context.Context) error {
	if err := p.checkRequestedColumnsExist(ctx); err != nil {
		return err
	}
	if err := p.addPerTokenColumns(); err != nil {
		return err
	}
	if err := p.initPackedPadValues(); err != nil {
		return err
	}
	p.addBoundaryColumns()
	if err := p.addKeptColumns(); err != nil {
		return err
	}
	for _, t := range p.tables {
		if t.stream != nil { // a stream has reported its columns already
			continue
		}
		if err := t.reportOmittedColumns(t.storedColumns, columnNames(t.Columns())); err != nil {
			return err
		}
	}
	return p.checkSameClasses()
}

// checkSameClasses returns an error if two sources give the same number to different classes, in their labels or in a
// column of Packing.Keep. matchColumns compares the other columns.
func (p *packer) checkSameClasses() error {
	m := columnMatcher{schema: p.schema, firstWithClasses: map[string]*sourceTable{}}
	for _, t := range p.tables {
		for _, c := range t.effectiveColumns() {
			if c.Name != labels && !t.keepsColumn(c.Name) {
				continue
			}
			if err := m.checkClasses(t, c); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRequestedColumnsExist verifies that the columns named in Packing.Keep and Options.Fill exist. A stream may have
// to read more documents to find them.
func (p *packer) checkRequestedColumnsExist(ctx context.Context) error {
	// Search for kept columns first. A document with pixel_values, for example, also has token_type_ids, which
	// Options.Fill may name.
	for _, name := range p.keptColumns() {
		if err := p.checkKeptColumnExists(ctx, name); err != nil {
			return err
		}
	}
	for _, t := range p.tables {
		if err := p.checkFillColumnsExist(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// addPerTokenColumns appends input_ids, labels, position_ids and any other per-token columns to p.Columns. It returns
// an error if the sources have incompatible columns.
func (p *packer) addPerTokenColumns() error {
	for _, name := range []string{inputIDs, labels, positionIDs} {
		p.Columns = append(p.Columns, int64ListColumn(name))
	}
	for _, t := range p.tables {
		if err := p.prepareForPacking(t); err != nil {
			return err
		}
	}
	// Append the remaining per-token columns, which all tables must have in common.
	if err := p.matchColumns(p.isSpecialColumn); err != nil {
		return err
	}
	for i, c := range p.Columns { // every packed row has the same length
		p.Columns[i].Shape = withLength(c.Shape, p.set.packing.Length)
	}
	return nil
}

// prepareForPacking determines which columns of t provide the tokens, the labels and the loss mask.
func (p *packer) prepareForPacking(t *sourceTable) error {
	// An optional column is one that documents may omit. Give t the optional columns that only other tables store.
	if err := p.addMissingOptionalColumns(t); err != nil {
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
			"rename it, or %s", t.name, describeColumn(t.Columns()[labelsIndex]), t.removalAdvice())
	}
	const generated = -1 // the column is not read from the table
	// columnMap maps each column of the batches to a column of t.
	t.columnMap = []int{idsColumn: tokensIndex, labelsColumn: labelsIndex, positionsColumn: generated}
	return nil
}

// isSpecialColumn reports whether sequence packing handles the named column of t specially, as it does tokens and
// labels, rather than copying it as ordinary per-token data.
func (p *packer) isSpecialColumn(t *sourceTable, name string) bool {
	if name == t.tokenColumn || name == labels || slices.Contains(t.inspectedColumns(), name) {
		return true
	}
	// A stored seq_idx is ignored if the packer generates one, or if Packing.Flatten asks for a generated one.
	isIgnoredSequenceIndex := name == sequenceIndex && (p.addsSequenceIndex() || p.set.packing.Flatten)
	return isIgnoredSequenceIndex || p.isOmittedLossMask(t, name) || t.keepsColumn(name)
}

// addsSequenceIndex reports whether packed batches include a generated seq_idx column, which maps each token to its
// document.
func (p *packer) addsSequenceIndex() bool {
	if p.encodesValues {
		// Within a single row, generated positions show where each document starts, by restarting at 0. Kept
		// positions may not, so they need seq_idx.
		return slices.Contains(p.keptColumns(), positionIDs)
	}
	return p.set.packing.Flatten
}

// initPackedPadValues sets the padding value for each per-token column of a packed batch. It returns an error if the
// sources use different padding tokens.
func (p *packer) initPackedPadValues() error {
	pad := map[string]float64{} // the defaults, which Options.Pad may override
	for _, c := range p.Columns {
		pad[c.Name] = 0
	}
	pad[inputIDs] = float64(p.set.packing.Pad)
	pad[labels] = ignoredLabel
	for _, s := range p.set.findNodes(performsPacking) {
		if s.packing.Pad != p.set.packing.Pad {
			return s.errorf("cannot combine sources that are packed with different padding tokens (%d and %d); "+
				"use the same padding token for all sources", s.packing.Pad, p.set.packing.Pad)
		}
	}
	return p.initPadValues(pad, isList)
}

// performsPacking reports whether s packs documents itself, as opposed to selecting from or combining datasets that are
// already packed.
func performsPacking(s *Set) bool {
	isPackedStream := s.table != nil && s.packing != nil // a stream packs its own rows, so it has no plan
	return s.plan != nil || isPackedStream
}

// addBoundaryColumns appends the columns that mark document boundaries in a packed batch, such as cu_seq_lens_q and
// seq_idx, to p.Columns.
func (p *packer) addBoundaryColumns() {
	if !p.encodesValues { // attentionColumns describe an entire batch, so individually read rows do not get them
		p.Columns = append(p.Columns, attentionColumns...)
	}
	if p.addsSequenceIndex() {
		field := batch.Field{Name: sequenceIndex, Type: batch.Int32, Shape: []int{p.set.packing.Length}}
		p.Columns = append(p.Columns, storage.Column{Field: field, Kind: "number"})
	}
}
