package csv

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// This file recognizes the settings and files that earlier releases read differently, so that their indexes and saved
// positions are not applied to other rows.

// NullsRevision returns 1 if the na_values in settings may select other fields than they did up to v0.10, and 0
// otherwise. An index includes a nonzero revision in its key, so that running shardfeed index again rebuilds it.
func NullsRevision(settings map[string]string) int {
	items, _ := parseList(settings["na_values"])
	hasNumbers := slices.ContainsFunc(items, func(item string) bool { return isNumericField([]byte(item)) })
	if hasNumbers || WereNullsMisread(settings) {
		return 1
	}
	return 0
}

// WereNullsMisread reports whether releases up to v0.10 took the na_values in settings for different strings. They
// split lists at every comma, kept escapes and spaces, and ignored dicts.
func WereNullsMisread(settings map[string]string) bool {
	value := settings["na_values"]
	items, isList := parseList(value)
	oldItems := []string{value}
	if isList {
		oldItems = strings.FieldsFunc(value[1:len(value)-1], func(r rune) bool { return r == ',' })
		for i, item := range oldItems {
			oldItems[i] = strings.Trim(strings.TrimSpace(item), `'"`)
		}
	}
	isSame := func(old, item string) bool { return old == strings.TrimSpace(item) }
	return IsDict(value) || !slices.EqualFunc(oldItems, items, isSame)
}

// SeparatorRevision returns 1 if the separator in settings may give other fields than it did up to v0.11, which did not
// split at tabs, and 0 otherwise. A nonzero revision is part of the keys of cache entries, write jobs and indexes.
func SeparatorRevision(settings map[string]string) int {
	if settings["sep"] == anyWhitespace {
		return 1
	}
	return 0
}

// noteCorrection records that v0.12.0 read this file with different rows or column names. If the file is opened through
// an index that v0.12.0 built, noteCorrection returns an error instead, because the index is wrong too.
func (t *rowReader) noteCorrection(notes note.Sink, c correction.Correction) error {
	if t.csv.set.trustsIndex {
		return t.File.Err(fault.Optionf("the index does not match the file, because %s; build the index again", c.Reason))
	}
	notes.Correct(c)
	return nil
}

// noteChangedNames records a correction if v0.12.0 gave a wanted name to another column. That release chose names from
// left to right, so a generated name could displace one that the header has. written lists the header's names.
func (t *rowReader) noteChangedNames(notes note.Sink, written []string) error {
	if t.opts.cardNames != nil || slices.Equal(written, t.names) {
		return nil
	}
	seen, repeats := map[string]bool{}, map[string]int{}
	for i, name := range written {
		old := cmp.Or(name, fmt.Sprintf("f%d", i))
		for seen[old] {
			repeats[name]++
			old = fmt.Sprintf("%s.%d", name, repeats[name])
		}
		seen[old] = true
		if old != t.names[i] && t.csv.set.wanted.Has(old) {
			return t.noteCorrection(notes, correction.CSVColumnName.With(old, t.names[i]))
		}
	}
	return nil
}

// WasMistakenForTable reports whether v0.12.0 read the text that begins with head as a table, because every line has a
// special token.
func WasMistakenForTable(head []byte) bool {
	if !bytes.Contains(head, []byte("<|")) || bytes.Contains(head, []byte("| ")) {
		return false
	}
	h := newHead(head)
	separator, allMatch := guessSeparator(h)
	return allMatch && h.splitsSpecialToken(separator)
}

// noteChangedType records a correction if v0.12.0 gave another type to a column whose values have the traits all.
func (t *rowReader) noteChangedType(notes note.Sink, name string, all traits) {
	switch typ := all.fieldType(); {
	case t.csv.set.textColumns[name] && !t.csv.set.mode.Streamed: // another file has always made the column text
	case typ != typeText && all.isPaddedID():
		notes.Correct(correction.CSVPaddedIDs)
	case typ == typeFloat && all&hasComma != 0 && t.notation.decimal == 0 && t.separator == '\t':
		notes.Correct(correction.CSVDecimalCommas)
	}
}
