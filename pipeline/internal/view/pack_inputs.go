package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// This file chooses the columns that packing reads from a table. These are the tokens, the loss mask, any other lists
// with one value per token, and the "kept" columns that Packing.Keep names. All other columns are left out.

// packingState is what a table knows about how its rows are packed. It is embedded in table.
type packingState struct {
	keep          []string           // Packing.Keep; the table may not have all of these columns
	lossMask      string             // Packing.LossMask
	storedColumns []shards.Column    // all columns of the table, before packing reopens it with fewer
	fills         map[string]float64 // the fill value of each column that documents may omit: see pack_optional_columns.go
	masks         []maskColumn       // Packing.LossMask or, without one, the columns that look like loss masks
	padding       *paddingCheck      // detects documents that are already padded; may be nil

	// These fields are for the warnings in pack_warnings.go.
	leftOut           []string // the array columns that packing omits
	leftOutImages     []string // the image columns that packing omits
	reportedOmissions []string // the omitted columns that have had a warning already
}

// setPacking records the options of packing. Call it while the table still has all its columns.
func (t *table) setPacking(p Packing) {
	t.keep = p.Keep
	t.lossMask = p.LossMask
	t.storedColumns = t.Table.Columns()
	t.fills = optionalFills(t.opts.Fill, p.Keep)
}

// openPackedColumns reopens the table with only the columns that packing reads. requestedTokens is Packing.Column.
func (t *table) openPackedColumns(requestedTokens string) error {
	required, candidates, err := t.classifyColumns(requestedTokens, t.Columns())
	if err != nil {
		return err
	}
	kept, err := t.storedKept()
	if err != nil {
		return err
	}
	// Packing normally replaces stored positions with generated ones. Record the omission for a later warning.
	usesStoredPositions := slices.Contains(kept, positionIDs) || t.tokenColumn == positionIDs
	if hasColumn(t.Columns(), positionIDs) && !usesStoredPositions {
		t.leftOut = append(t.leftOut, positionIDs)
	}
	t.padding = newPaddingCheck(t)
	var perToken []string
	if len(candidates) > 0 { // open the candidates too, to test them
		if err := t.reopenAllowingNulls(slices.Concat(required, candidates, kept)); err != nil {
			return err
		}
		if perToken, err = t.filterPerToken(candidates); err != nil {
			return err
		}
	}
	return t.reopenWithColumns(slices.Concat(required, perToken, kept))
}

// classifyColumns sets t.tokenColumn, and sorts the columns that are not kept into two lists. required has the tokens,
// and then the loss mask. candidates has the other list columns, which are packed if they have one value per token.
func (t *table) classifyColumns(requestedTokens string, columns []shards.Column) (required, candidates []string, err error) {
	columns = slices.DeleteFunc(slices.Clone(columns), func(c shards.Column) bool { return t.keeps(c.Name) })
	if err := t.chooseTokens(requestedTokens, columns, hasTokens); err != nil {
		return nil, nil, err
	}
	required = []string{t.tokenColumn}
	// An optional mask (one with a fill value) may exist only in other sources. Reader.describePacked checks it later.
	isAbsentOptionalMask := !hasColumn(columns, t.lossMask) && t.isOptional(t.lossMask)
	if t.lossMask != "" && !isAbsentOptionalMask {
		if err := t.checkLossMask(t.lossMask, columns); err != nil {
			return nil, nil, err
		}
		required = append(required, t.lossMask)
	}
	// These columns are either required already, or replaced by packing.
	specialColumns := []string{t.tokenColumn, t.lossMask, inputIDs, attentionMask, positionIDs}
	for _, c := range columns {
		_, isMatrix := t.opts.Matrices[c.Name] // several stored columns stacked into one, so not per-token data
		if isMatrix || slices.Contains(specialColumns, c.Name) {
			continue
		}
		switch {
		case isList(asNumbers(c)): // includes binary columns, because shards store lists of uint8 or bool as bytes
			candidates = append(candidates, c.Name)
		case c.Kind == "image":
			t.leftOutImages = append(t.leftOutImages, c.Name)
		case c.Kind == "json":
			t.warnOfJSON(c.Name)
		}
	}
	return required, candidates, nil
}

// reopenAllowingNulls is like reopenWithColumns, but accepts nulls, because some columns may be left out later.
func (t *table) reopenAllowingNulls(columns []string) error {
	original := t.opts.Nulls
	t.opts.Nulls = true
	defer func() { t.opts.Nulls = original }()
	return t.reopenWithColumns(columns)
}

// filterPerToken returns the candidates that have one value per token, and records the others for warnings.
func (t *table) filterPerToken(candidates []string) (perToken []string, err error) {
	for _, name := range candidates {
		ok, err := t.hasValuePerToken(name)
		if err != nil {
			return nil, err
		}
		if ok {
			perToken = append(perToken, name)
			continue
		}
		if t.isListColumn(name) { // only lists count as left out; the other candidates are ordinary binary data
			t.leftOut = append(t.leftOut, name)
		}
		t.warnOfLengthMismatch(name)
	}
	return perToken, nil
}
