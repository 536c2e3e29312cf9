package scan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// streamSchema is the schema of a stream, inferred from its first rows (the head). It checks later blocks of rows,
// and converts them to that schema.
type streamSchema struct {
	types            []format.Column // types of the selected columns
	required         []bool          // whether each column in types is expected in every file
	indexByName      map[string]int  // maps a column name to its index in types
	allNames         []string        // names of all columns, including unselected ones
	firstFile        string          // file that the schema was inferred from
	firstFileColumns []format.Column // all columns of firstFile; nil if Config.SavedSchema is set
	emptyInHead      map[string]bool // columns that are null in all rows of the head, so that their types are arbitrary

	choice           format.Choice
	wanted           format.Wanted
	readOptions      mapped.Options
	whole            bool        // Options.Whole: values are not flattened, and types may vary between windows
	exact            bool        // see Config.Exact
	allowsMixedTypes bool        // whether one column may mix value types, as in JSON
	omitMismatched   atomic.Bool // set by Stream.OmitOddColumns
	keepLate         atomic.Bool // set by Stream.KeepLateColumns
	needed           sync.Map    // maps the columns passed to Stream.RequireColumn to its unlessZero
	warn             func(string)
	ignoredWarnings  once.Keys // deduplicates warnings about ignored or retyped columns
	missingWarnings  once.Keys // deduplicates warnings about columns missing from a file

	unrelatedWarning sync.Once
	indexByLowerName func() map[string]int // like indexByName, for names in lower case
}

// isUnrelated reports whether b starts a file whose columns suggest that it belongs to a different table than the
// stream's first file. If they leave no doubt, it returns an error, unless the user has chosen exactly these files.
func (h *streamSchema) isUnrelated(b block) (bool, error) {
	if b.row > 0 || b.path == h.firstFile || b.isFolder {
		return false, nil
	}
	var schemas decode.Schemas
	schemas.Add(h.firstFile, h.firstFileColumns)
	schemas.Add(b.path, b.columns)
	doubt, warning := schemas.Compare()
	if doubt != nil {
		return true, h.choice.Check(*doubt)
	}
	if warning != "" {
		h.unrelatedWarning.Do(func() { h.warn(warning) })
	}
	return warning != "", nil
}

// alignColumns returns the columns of b in schema order, filling missing columns with nulls. It returns an error for
// a missing, unexpected or unreadable column, unless the options allow it.
func (h *streamSchema) alignColumns(b *block) ([]format.Column, error) {
	isUnrelated, err := h.isUnrelated(*b)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	mayDiffer := !isUnrelated && h.filesMayDiffer()
	aligned := make([]format.Column, len(h.types))
	has := make([]bool, len(h.types))
	for _, c := range b.columns {
		if i, err := h.findRespelled(c.Name, *b); err != nil {
			if !mayDiffer || !h.shouldOmitMismatched() {
				return nil, err
			}
			aligned[i], has[i] = format.UnreadableColumn(h.types[i].Name, b.rows(), err), true
			continue
		}
		i, known := h.indexByName[c.Name]
		if !known {
			if err := h.checkNewColumn(c, b, mayDiffer); err != nil {
				return nil, err
			}
			continue
		}
		if c.Fault != "" {
			if !mayDiffer || !h.shouldOmitMismatched() {
				return nil, columnError(c, b.path)
			}
			c = format.UnreadableColumn(c.Name, b.rows(), columnError(c, b.path))
		}
		if c.Note != "" {
			h.warn(b.path + ": " + c.Note)
		}
		if c.IsAllNull() { // the type of an empty column is arbitrary
			if _, err := format.Merge(h.types[i], c); err != nil {
				c = format.Nulls(c.Name, c.Rows)
			}
		}
		aligned[i], has[i] = c, true
	}
	nulls := format.NullColumnFactory(b.rows())
	for i, t := range h.types {
		if has[i] {
			continue
		}
		aligned[i] = nulls(t.Name)
		if !h.required[i] || slices.Contains(b.initialColumns, t.Name) {
			continue
		}
		missingErr := fault.Optionf("shards: file %s is missing column %q, which is present in %s; "+
			"list only the columns common to all files in Options.Columns, "+
			"or make the column optional by specifying its type in Options.Types", b.path, t.Name, h.firstFile)
		switch {
		case mayDiffer && h.shouldOmitMismatched():
			aligned[i].Fault = missingErr.Error()
		case b.row == 0 && (!mayDiffer || !h.readOptions.Nulls):
			return nil, missingErr
		case mayDiffer && h.readOptions.Nulls:
			b.missingColumns = append(b.missingColumns, t.Name)
			h.warnMissingColumn(b.path, t.Name)
		}
	}
	return aligned, nil
}

// findRespelled checks whether name, a column of b, replaces a column of the schema whose name differs only in case.
// If so, it returns the index of that column, and an error.
func (h *streamSchema) findRespelled(name string, b block) (int, error) {
	if _, isSelected := h.indexByName[name]; isSelected || b.row > 0 {
		return -1, nil
	}
	i, ok := h.indexByLowerName()[strings.ToLower(name)]
	if !ok || slices.Contains(h.allNames, name) || slices.Contains(b.initialColumns, h.types[i].Name) {
		return -1, nil
	}
	return i, fault.Optionf("shards: %w", decode.RespelledError(h.types[i].Name, h.firstFile, name, b.path))
}

// columnError returns c.Fault, the reason why column c is unreadable, as an error that mentions path.
func columnError(c format.Column, path string) error {
	text := c.Fault
	if !strings.Contains(text, path) {
		text = path + ": " + text
	}
	return errors.New("shards: " + text)
}

// splitAdvice is the advice for a column of numeric lists that only some files contain. Options.Types cannot declare
// that type.
const splitAdvice = "open the files with and without this column as separate streams, and mix the streams"

func hasOnlyZeros(c format.Column) bool {
	return c.Kind == ipcfile.Number && c.Fault == "" && !slices.ContainsFunc(c.Data, func(b byte) bool { return b != 0 })
}

// checkNewColumn handles a column that is not in the stream's schema. After Stream.KeepLateColumns, it adds the column
// to b.lateColumns. Otherwise, if mayDiffer is true, the column is ignored with a warning, because an unused column must
// not abort a long run. With Options.Whole, so is a JSON key that only some rows have. Any other column is an error.
func (h *streamSchema) checkNewColumn(c format.Column, b *block, mayDiffer bool) error {
	if !h.wanted.Has(c.Name) {
		return nil
	}
	allowsOptionalKeys := h.whole && h.allowsMixedTypes && !h.exact
	isMissingInSomeRows := func() bool { return b.row > 0 || slices.Contains(c.Null, true) }
	isAllowed := mayDiffer || allowsOptionalKeys && isMissingInSomeRows()
	if isAllowed && h.keepLate.Load() {
		h.addLateColumn(b, c)
		return nil
	}
	isKey := h.exact && c.Name != "" // a shards.Table would include this key, even if it is always null
	if c.Kind == "" && c.Fault == "" && !isKey {
		return nil
	}
	if unlessZero, isNeeded := h.needed.Load(c.Name); isNeeded && !(unlessZero.(bool) && hasOnlyZeros(c)) {
		return fault.Optionf("shards: %s: cannot stream column %q because it is missing from the first rows of %s; "+
			splitAdvice+"; to skip the column, omit it from Options.Columns", b.path, c.Name, h.firstFile)
	}
	if isAllowed {
		h.ignoredWarnings.Do(c.Name, func() {
			advice := fmt.Sprintf("specify the column type in Options.Types (%s)", h.typeNames())
			if slices.Contains(h.readOptions.Optional, c.Name) {
				advice = splitAdvice
			}
			h.warn(fmt.Sprintf("%s: column %q is ignored because it is missing from the first rows of the stream; "+
				"to read it, %s; to silence this warning, list the other columns in Options.Columns", b.path, c.Name, advice))
		})
		return nil
	}
	return fault.Optionf("shards: file %s has an unexpected column %q, which is missing from the first rows of %s; "+
		"to read it, specify its type (%s) in Options.Types; to skip it, list the other columns in Options.Columns",
		b.path, c.Name, h.firstFile, h.typeNames())
}

// convertRows returns rows [b.start, end) of the aligned columns, converted to the schema's types. With Options.Whole
// it only checks the types, and unifyTypes converts them once the window is complete.
func (h *streamSchema) convertRows(aligned []format.Column, b block, end int) ([]format.Column, error) {
	rows := make([]format.Column, len(aligned))
	for i := range aligned {
		c, to := sliceRows(aligned[i], b.start, end), h.types[i]
		ok := true
		switch {
		case c.Fault != "": // the column will be omitted from the window
		case decode.SameType(&c, &to) && slices.Equal(c.Classes, to.Classes) && h.whole:
		case h.exact && c.Kind != "":
			if c, ok = convertExactly(c, to); !ok {
				return nil, h.widerTypeError(aligned[i], to, b)
			}
		case h.whole && (to.Kind == "" || h.emptyInHead[to.Name] && isSelfDescribing(c)):
		case h.whole && c.Kind != "":
			_, err := format.Merge(to, c)
			ok = err == nil || h.allowsMixedTypes || h.filesMayDiffer() && isSelfDescribing(c) && isSelfDescribing(to)
		default:
			c, ok = convert(c, decode.StoredType(to))
		}
		if !ok {
			err := h.typeMismatchError(aligned[i], to, b)
			if !h.shouldOmitMismatched() {
				return nil, err
			}
			c = format.UnreadableColumn(to.Name, end-b.start, err)
		}
		if c.Fault != "" {
			why := c.Fault
			c = c.As(decode.StoredType(to))
			c.Fault = why
		}
		rows[i] = c
	}
	return rows, nil
}

// convert converts column c to the target type, and reports whether the conversion was lossless.
func convert(c, target format.Column) (format.Column, bool) {
	if c.Kind == "" {
		return c.As(target), true
	}
	common, err := format.Merge(target, c)
	if err != nil || common.Kind != target.Kind || !slices.Equal(common.Shape, target.Shape) {
		return c, false
	}
	if c.Kind == ipcfile.Number && target.Kind == ipcfile.Number && !c.FitsExactly(target.Type) {
		return c, false
	}
	c, err = c.Convert(target)
	return c, err == nil
}

// typeMismatchError returns the error for column c of block b, whose type is incompatible with the expected type
// want.
func (h *streamSchema) typeMismatchError(c, want format.Column, b block) error {
	bothNumeric := c.Kind == ipcfile.Number && want.Kind == ipcfile.Number
	bothPlainScalars := bothNumeric && len(c.Shape)+len(want.Shape) == 0 && c.Unit+want.Unit == 0
	switch {
	case c.Kind == want.Kind && !slices.Equal(c.Classes, want.Classes):
		return fault.Optionf("shards: %s: column %q has classes %q in this file, but %q in %s; "+
			"list all class names for the column in Options.Categories", b.path, c.Name, c.Classes, want.Classes, h.firstFile)
	case want.Kind == "" || bothPlainScalars || h.emptyInHead[c.Name] && c.Kind == ipcfile.Text:
		return fault.Optionf("shards: %s: column %q has type %v, but was %v in the first rows of %s; "+
			"use Options.Types to specify a type that can represent all values of the column", b.path, c.Name, c, want, h.firstFile)
	}
	return fault.Optionf("shards: %s: column %q has type %v, but was %v in the first rows of %s; "+
		"convert the column to a single type, or exclude it with Options.Columns (%s)", b.path, c.Name, c, want, h.firstFile, useIndexAdvice)
}

// unifyTypes converts all runs of rows in a window to common column types, and returns those types.
func (h *streamSchema) unifyTypes(runs []run) []format.Column {
	types := make([]format.Column, len(h.types))
	for i, t := range h.types {
		types[i] = decode.StoredType(t)
		if h.whole {
			types[i] = unifyColumn(t, runs, i)
		}
	}
	return types
}

// unifyColumn converts column i of every run to a type that is compatible with all of their values and with
// schemaType, and returns that type.
func unifyColumn(schemaType format.Column, runs []run, i int) format.Column {
	to, err := schemaType, error(nil)
	for k := 0; k < len(runs) && err == nil; k++ {
		if c := &runs[k].columns[i]; !decode.SameType(c, &to) {
			to, err = format.Merge(to, *c)
		}
	}
	to = decode.StoredType(to)
	to.Index, to.Path = schemaType.Index, schemaType.Path
	converted := make([]format.Column, len(runs))
	ok := err == nil
	for k := 0; k < len(runs) && ok; k++ {
		converted[k], ok = convert(runs[k].columns[i], to)
	}
	if !ok { // fall back to dynamically typed values
		to = format.BytesColumn(schemaType.Name, ipcfile.Value)
		to.Index, to.Path = schemaType.Index, schemaType.Path
	}
	for k := range runs {
		if !ok {
			converted[k] = runs[k].columns[i].As(to)
		}
		runs[k].columns[i] = converted[k]
	}
	return to
}

// attachColumnNames sets window.AllNames, so that error messages can list all of the stream's columns, including
// unselected ones.
func (h *streamSchema) attachColumnNames(window *ipcfile.File) error {
	window.AllNames = func() []string { return h.allNames }
	return nil
}
