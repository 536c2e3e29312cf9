package view

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file chooses the columns that packing reads from a table. These are the tokens, the loss mask, any other lists
// with one value per token, the "kept" columns that Packing.Keep names, and the columns that it only inspects
// (pack_inspect.go). All other columns are left out (pack_omitted.go).

// packingState holds a table's settings and state for sequence packing.
type packingState struct {
	keepColumns     []string           // Packing.Keep; the table may not have all of these columns
	lossMask        string             // Packing.LossMask
	storedColumns   []storage.Column   // all columns of the table, before packing reopens it with fewer
	fillValues      map[string]float64 // defaults for columns that documents may omit (pack_optional_columns.go)
	irregularArrays []string           // the stored columns whose arrays differ beyond the first dimension
	jsonMasks       []string           // the masks that are stored as JSON text: see pack_json_masks.go

	rules             document.Rules // for inspecting the documents: see pack_inspect.go
	hasCorrectedSpans bool           // whether the markers of the first documents change what a model learns from them
}

// setPacking stores the packing options and the table's full schema. It must be called before the table is reopened
// with fewer columns.
func (t *sourceTable) setPacking(p Packing) {
	t.keepColumns = p.Keep
	t.lossMask = p.LossMask
	t.storedColumns = t.Table.Columns()
	t.fillValues = optionalFillValues(t.opts.Fill, p.Keep)
	t.irregularArrays = slices.DeleteFunc(columnNames(t.storedColumns), func(name string) bool { return !t.hasIrregularArrays(name) })
	t.jsonMasks = t.findJSONMasks()
	t.rules = document.Rules{
		LossMask:     p.LossMask,
		RowLength:    p.Length,
		DropsLong:    p.TooLong == dropTooLong,
		Concatenates: groups.Strategy(p.Strategy) == groups.Concat,
	}
}

// openPackedColumns reopens the table with only the columns needed for sequence packing. If tokenColumn is empty, the
// token column is detected automatically.
func (t *sourceTable) openPackedColumns(tokenColumn string) error {
	required, candidates, err := t.classifyColumns(tokenColumn, t.Columns())
	if err != nil {
		return err
	}
	kept, err := t.storedKeptColumns()
	if err != nil {
		return err
	}
	var perToken []string
	if len(candidates) > 0 { // open the candidates too, to test them
		if err := t.reopenAllowingNulls(slices.Concat(required, candidates, kept)); err != nil {
			return err
		}
		if perToken, err = t.filterPerToken(candidates); err != nil {
			return err
		}
	}
	t.rules.OtherMasks = slices.DeleteFunc(t.rules.OtherMasks, func(name string) bool {
		return !slices.Contains(perToken, name) && !slices.Contains(t.jsonMasks, name)
	})
	return t.reopenWithColumns(slices.Concat(required, perToken, kept, t.inspectedColumns()))
}

// classifyColumns chooses the columns to read for sequence packing and sets t.tokenColumn. required holds the token
// column followed by the loss mask, if any. candidates holds the other list columns, which can be packed if they have
// one value per token. Columns listed in Packing.Keep are ignored.
func (t *sourceTable) classifyColumns(tokenColumn string, columns []storage.Column) (required, candidates []string, err error) {
	all := t.describeJSONMasks(columns)
	columns = slices.DeleteFunc(slices.Clone(all), func(c storage.Column) bool { return t.keepsColumn(c.Name) })
	if err := t.chooseTokenColumn(tokenColumn, columns, isIntegerList); err != nil {
		return nil, nil, err
	}
	t.initDocumentRules(all)
	required = []string{t.tokenColumn}
	// An optional mask (one with a fill value) may exist only in other sources. packer.initPackedColumns checks it
	// later.
	isAbsentOptionalMask := !hasColumn(columns, t.lossMask) && t.isOptional(t.lossMask)
	if t.lossMask != "" && !isAbsentOptionalMask {
		if err := t.checkLossMask(t.lossMask, columns); err != nil {
			return nil, nil, err
		}
		required = append(required, t.lossMask)
	}
	// These columns are either required already, or replaced by packing.
	specialColumns := append(t.inspectedColumns(), t.tokenColumn, t.lossMask, inputIDs, attentionMask, positionIDs)
	for _, c := range columns {
		_, isMatrix := t.opts.Matrices[c.Name] // several stored columns stacked into one, so not per-token data
		if isMatrix || slices.Contains(specialColumns, c.Name) {
			continue
		}
		if isList(asUint8Lists(c)) { // includes binary columns, because shards store lists of uint8 or bool as bytes
			candidates = append(candidates, c.Name)
		}
	}
	return required, candidates, nil
}

// reopenAllowingNulls reopens the table with only the given columns. It tolerates nulls because the columns that
// contain them may be dropped later.
func (t *sourceTable) reopenAllowingNulls(columns []string) error {
	original := t.opts.Nulls
	t.opts.Nulls = true
	defer func() { t.opts.Nulls = original }()
	return t.reopenWithColumns(columns)
}

// filterPerToken returns the candidate columns that have one value per token.
func (t *sourceTable) filterPerToken(candidates []string) (perToken []string, err error) {
	for _, name := range candidates {
		ok, err := t.hasValuePerToken(name)
		if err != nil {
			return nil, err
		}
		if ok {
			perToken = append(perToken, name)
		}
	}
	return perToken, nil
}
