package view

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file chooses the token column of a table: the list column that is packed, or whose lengths determine the
// buckets.

// shapeAdvice is the hint shown when a column's arrays have incompatible shapes.
const shapeAdvice = "store arrays that differ only in their first dimension " +
	"(for example, squeeze arrays of shape (1, n) with [0])"

// chooseTokenColumn sets t.tokenColumn to the requested column, which must satisfy isCandidate. If no column is
// requested, it guesses from the candidates' names.
func (t *sourceTable) chooseTokenColumn(requested string, columns []storage.Column, isCandidate func(storage.Column) bool) error {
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

// guessTokenColumn picks the candidate column most likely to hold token IDs. It prefers "input_ids", then "tokens".
// Otherwise, it succeeds only if a single candidate remains after excluding labels, attention_mask and position_ids.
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

// hasIrregularArrays reports whether the named column contains arrays whose shapes differ beyond the first dimension.
// It always returns false for tables that are not backed by files.
func (t *sourceTable) hasIrregularArrays(column string) bool {
	files, ok := t.Table.(interface{ HasTensors(string) bool })
	return ok && files.HasTensors(column)
}

// columnsForBucketing returns a copy of the table's schema for choosing the column to bucket by. Serialized
// fixed-length lists are relabeled as numeric, which makes them eligible. Text columns of custom datasets are relabeled
// as binary, so that they are rejected with the right message.
func (t *sourceTable) columnsForBucketing() []storage.Column {
	columns := slices.Clone(t.Columns())
	files, hasFiles := t.Table.(*storage.Table)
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

// chooseBucketColumn chooses the list column whose lengths are used for bucketing, guessing if requested is empty. If
// the table reads that column in serialized form, it opens a second reader to measure the lists.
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
	if err := t.truncateTokenColumn(); err != nil {
		return err
	}
	original := t.Columns()[columnIndex(t.Columns(), t.tokenColumn)]
	wasRelabeledAsList := !isList(original) // the table itself still reads the column as encoded values
	if wasRelabeledAsList && t.mayBeEncodedList(original.Name) {
		return t.openLengthReader(original.Name)
	}
	return nil
}

// truncateTokenColumn opens the table again if Options.MaxLength has spared its token column, whose first rows have
// one length.
func (t *sourceTable) truncateTokenColumn() error {
	if !t.fileTraits().SparesList(t.tokenColumn, t.opts.MaxLength) {
		return nil
	}
	t.opts.Lists = append(slices.Clip(t.opts.Lists), t.tokenColumn)
	reopened, err := t.openFiles(t.opts)
	if err != nil {
		return err
	}
	old := t.Table
	t.Table, t.lengthReader = reopened, reopened
	return old.Close()
}

// mayBeEncodedList reports whether the named column might contain lists that are read in serialized form, in which case
// the schema does not show that they are lists.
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

// openLengthReader opens a second reader that reads the named column as plain lists, so that their lengths can be
// measured, and stores it in t.lengthReader.
func (t *sourceTable) openLengthReader(column string) error {
	lists, err := t.openLists(column)
	if err != nil {
		return err
	}
	t.lengthReader = lists
	return nil
}
