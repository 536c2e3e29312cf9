package csv

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
)

// The heuristics in this file find separators that are too unusual to be used without the setting sep.

// otherSeparators lists those separators. The more often one occurs in ordinary values, the more evidence it needs.
var otherSeparators = []struct {
	candidates   string // separated by spaces
	anyWidth     bool   // whether to doubt the file even if a detected separator yields several columns
	isConvincing func(headRows) bool
}{
	{"\x01 \x1f", true, func(headRows) bool { return true }}, // Hive's default, and ASCII's unit separator
	{"\x02 \x03 \x04 \x05 \x06 \x07 \x1c \x1d \x1e \x7f ¦ ¬", false, func(headRows) bool { return true }},
	{"~~ ~ ^ ` § þ", false, func(rows headRows) bool { return rows.hasNamesAboveNumbers() || rows.looksLikeRecords() }},
	{":: # @ * ! $ % &", false, func(rows headRows) bool { return rows.hasNamesAboveNumbers() || rows.hasNumbersAmongSeveralColumns() }},
	{":", false, headRows.hasNamesAboveNumbers},
}

var (
	quotedText = lazy.Regexp(`"[^"]*"`)
	plainName  = lazy.Regexp(`^\s*[\pL_][\pL\d_ .-]*$`)
)

// separatorDoubt returns an error message if the table that starts with head seems to use one of otherSeparators instead of
// the detected dialect d. Otherwise it returns "".
func separatorDoubt(head fileHead, d dialect) string {
	detected := head.rows(d)
	if len(detected) == 0 {
		return ""
	}
	for _, kind := range otherSeparators {
		if len(detected[0].fields) > 1 && !kind.anyWidth {
			continue
		}
		for separator := range strings.SplitSeq(kind.candidates, " ") {
			if !slices.ContainsFunc(detected[0].fields, func(field []byte) bool { return bytes.Contains(field, []byte(separator)) }) {
				continue
			}
			rows := splitLinesAt(head.text, separator)
			if !rows.isRectangular() || !kind.isConvincing(rows) {
				continue
			}
			advice := fmt.Sprintf("set sep=%q in the csv option to split them there", separator)
			if len(separator) > 1 && separator != separatorText(doubleColon) {
				advice = "only a single ASCII character is supported, so replace that separator with a tab in the file"
			}
			return fmt.Sprintf("the lines seem to use the separator %q, which is not detected automatically; "+
				"%s, or set sep=%q to keep it as text", separator, advice, separatorText(d.separator))
		}
	}
	return ""
}

// splitLinesAt splits the non-blank lines of text at separator, except within quotes. It sets only the rows' fields,
// and replaces quoted text with a placeholder.
func splitLinesAt(text []byte, separator string) (rows headRows) {
	for line := range bytes.Lines(quotedText().ReplaceAllLiteral(text, []byte("text"))) {
		if !isBlankLine(line) {
			rows = append(rows, headRow{fields: bytes.Split(bytes.TrimRight(line, "\r\n"), []byte(separator))})
		}
	}
	return rows
}

// isRectangular reports whether the first row has several fields, and most rows have as many.
func (rows headRows) isRectangular() bool {
	return len(rows) > 0 && len(rows[0].fields) > 1 && 2*rows.countWithFields(len(rows[0].fields)) > len(rows)
}

// hasNamesAboveNumbers reports whether the first row consists of plain names, and one of them heads a numeric column.
func (rows headRows) hasNamesAboveNumbers() bool {
	words, _ := rows.countNumericColumnHeads()
	return words > 0 && !slices.ContainsFunc(rows[0].fields, func(name []byte) bool { return !plainName().MatchString(stabletext.Mask(string(name))) })
}

// hasNumbersAmongSeveralColumns reports whether there are at least three columns, and one of them is numeric.
func (rows headRows) hasNumbersAmongSeveralColumns() bool {
	words, numbers := rows.countNumericColumnHeads()
	return len(rows[0].fields) > 2 && words+numbers > 0
}

// looksLikeRecords reports whether there are several rows, and the separator is not the tilde of a path or URL, which
// starts the value or follows a slash.
func (rows headRows) looksLikeRecords() bool {
	if len(rows) < 2 {
		return false
	}
	before := rows[1].fields[0]
	isInPath := len(before) == 0 || bytes.HasSuffix(before, []byte("/"))
	return len(rows[0].fields) > 2 || !isInPath
}
