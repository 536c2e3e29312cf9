package view

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/shards"
)

// This file chooses the token column of a table: the list column that is packed, or whose lengths determine the
// buckets.

// shapeAdvice is the advice for a column of arrays whose shapes vary too much to be read as lists.
const shapeAdvice = "store arrays that differ only in their first dimension " +
	"(for example, squeeze arrays of shape (1, n) with [0])"

// chooseTokenColumn sets t.tokenColumn to the requested column, which must satisfy isCandidate. If requested is "", it
// guesses among the candidates.
func (t *sourceTable) chooseTokenColumn(requested string, columns []shards.Column, isCandidate func(shards.Column) bool) error {
	var descriptions []string // the name and type of every column, such as "text string"
	var candidates []string
	for _, c := range columns {
		descriptions = append(descriptions, describeColumn(c))
		if isCandidate(c) {
			candidates = append(candidates, c.Name)
		}
	}
	t.tokenColumn = requested
	if slices.Contains(candidates, requested) {
		return nil
	}
	// Before guessing, fail if the expected column is unusable, or if there is nothing to choose from.
	expected := cmp.Or(requested, inputIDs)
	isExpectedBinary := slices.Contains(descriptions, expected+" binary")
	switch {
	case isExpectedBinary:
		return fmt.Errorf("pipeline: %s: column %q contains bytes instead of token lists (shards store uint8 lists as "+
			"bytes); store tokens as uint16 or wider", t.name, expected)
	case t.hasIrregularArrays(expected):
		return fmt.Errorf("pipeline: %s: column %q contains arrays with inconsistent shapes; "+shapeAdvice, t.name, expected)
	case requested != "":
		return fmt.Errorf("pipeline: dataset %s has no token list column named %q; available columns: %q",
			t.name, requested, descriptions)
	case len(candidates) == 0:
		return fmt.Errorf("pipeline: dataset %s has no column that contains token lists (available columns: %q); "+
			"tokenize the data first", t.name, descriptions)
	}
	guess, ok := guessTokenColumn(candidates)
	if !ok {
		return fmt.Errorf("pipeline: cannot determine the token column of dataset %s; specify one of the list columns %q",
			t.name, candidates)
	}
	t.tokenColumn = guess
	return nil
}

// guessTokenColumn returns the candidate with a conventional name for tokens or, failing that, the only one whose
// name has no other conventional meaning.
func guessTokenColumn(candidates []string) (name string, ok bool) {
	for _, conventional := range []string{inputIDs, "tokens"} {
		if slices.Contains(candidates, conventional) {
			return conventional, true
		}
	}
	hasOtherMeaning := func(name string) bool { return name == labels || name == attentionMask || name == positionIDs }
	remaining := slices.DeleteFunc(slices.Clone(candidates), hasOtherMeaning)
	if len(remaining) != 1 {
		return "", false
	}
	return remaining[0], true
}

// hasIrregularArrays reports whether a column contains arrays whose shapes differ beyond the first dimension. Only tables of
// files can detect that.
func (t *sourceTable) hasIrregularArrays(column string) bool {
	files, ok := t.Table.(interface{ HasTensors(string) bool })
	return ok && files.HasTensors(column)
}

// columnsForBucketing returns a copy of the table's columns, from which to choose the column that determines the buckets.
// It changes Kind in two cases:
//   - "value" (the generic encoded type) becomes "number", as for token lists, if the column has lists of one length.
//   - Text in the user's own pipeline.Data becomes "binary", so that chooseTokenColumn reports that it contains bytes.
func (t *sourceTable) columnsForBucketing() []shards.Column {
	columns := slices.Clone(t.Columns())
	files, hasFiles := t.Table.(*shards.Table)
	for i, c := range columns {
		isFixedLengthList := hasFiles && c.Kind == "value" && slices.Contains(files.OneLength(), c.Name)
		isCustomText := t.isCustom() && (c.Kind == "string" || c.Kind == "json")
		if isFixedLengthList {
			columns[i].Kind = "number"
		} else if isCustomText {
			columns[i].Kind = "binary"
		}
	}
	return columns
}

// chooseBucketColumn is chooseTokenColumn for bucketing. It also prepares t.lengths, the reader that measures the rows.
// Options.Whole may hide lists behind a generic encoded type, and t.lengths then has to be opened separately.
func (t *sourceTable) chooseBucketColumn(requested string) error {
	relabeled := t.columnsForBucketing()
	isCandidate := isList
	if requested == "" && slices.ContainsFunc(relabeled, isRagged) { // when guessing, prefer lists of varying length
		isCandidate = isRagged
	}
	if err := t.chooseTokenColumn(requested, relabeled, isCandidate); err != nil {
		if t.mayBeEncodedList(requested) { // the generic type may have caused the error, so try reading lists
			return t.openLengthReader(requested)
		}
		return err
	}
	original := t.Columns()[columnIndex(t.Columns(), t.tokenColumn)]
	wasRelabeledAsList := !isList(original) // the table itself still reads the column as encoded values
	if wasRelabeledAsList && t.mayBeEncodedList(original.Name) {
		return t.openLengthReader(original.Name)
	}
	return nil
}

// mayBeEncodedList reports whether a column may contain lists although its type does not say so. That happens with
// Options.Whole, which reads lists as generic encoded values.
func (t *sourceTable) mayBeEncodedList(column string) bool {
	if !t.opts.Whole || column == "" {
		return false
	}
	i := columnIndex(t.Columns(), column)
	if i < 0 { // the files may have the column even if it is not selected
		return true
	}
	kind := t.Columns()[i].Kind
	return kind != "string" && kind != "image"
}

// openLengthReader sets t.lengths to a second reader of the same rows, which reads the column as plain lists.
func (t *sourceTable) openLengthReader(column string) error {
	lists, err := t.openLists(column)
	if err != nil {
		return err
	}
	t.lengthReader = lists
	return nil
}
