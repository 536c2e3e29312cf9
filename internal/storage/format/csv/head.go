package csv

import (
	"bytes"
	"slices"
)

// fileHead holds the first bytes of a CSV file, for format detection. It caches the parsed rows by dialect, because
// most detection steps use the same dialect.
type fileHead struct {
	text          []byte
	rowsByDialect map[dialect]headRows
	usesBackslash bool // whether the file is known to escape quotes with a backslash
}

func newHead(text []byte) fileHead {
	return fileHead{text: text, rowsByDialect: map[dialect]headRows{}}
}

// rows splits the text into rows using dialect d. The result is cached, so the caller must not modify it.
func (h fileHead) rows(d dialect) headRows {
	if h.usesBackslash && d.quoting == unknownQuotes {
		d.quoting = backslashQuotes
	}
	d.quoting = max(d.quoting, doubledQuotes)
	d.skipSpace = d.skipSpace && h.hasLeadingSpace(d.separator)
	if h.rowsByDialect[d] == nil {
		h.rowsByDialect[d] = splitHeadRows(h.text, d)
	}
	return h.rowsByDialect[d]
}

// hasLeadingSpace reports whether any field might begin with a space, given the separator.
func (h fileHead) hasLeadingSpace(separator byte) bool {
	return bytes.HasPrefix(h.text, []byte(" ")) || bytes.Contains(h.text, []byte(separatorText(separator)+" ")) || bytes.Contains(h.text, []byte("\n "))
}

// headRow is a row from the start of a CSV file, parsed for format detection.
type headRow struct {
	fields          [][]byte
	offset          int  // the byte offset of the row
	followsEmptyRow bool // whether the previous row is empty
	allQuoted       bool // whether all fields are quoted
	numNonBlank     int  // the number of non-blank fields
	width           int  // the number of fields, excluding trailing blank ones
}

// headRows holds the first non-empty rows of a CSV file.
type headRows []headRow

// splitHeadRows parses up to 500 non-empty rows from head, using dialect d.
func splitHeadRows(head []byte, d dialect) (rows headRows) {
	s, gap := splitter{dialect: d, keepEscapes: true}, false
	for at := 0; len(rows) < 500; {
		n := s.split(head[at:])
		if n < 0 || s.hasTextAfterQuote && isMultiline(head[at:at+n]) { // an unmatched quote must not swallow the following rows
			s.quoting = bareQuotes
			n, s.quoting = s.split(head[at:]), d.quoting
		}
		if n < 0 {
			break
		}
		row := headRow{offset: at, followsEmptyRow: gap, allQuoted: s.numQuoted == len(s.fields)}
		for i, field := range s.fields {
			if len(bytes.TrimSpace(field)) > 0 {
				row.numNonBlank, row.width = row.numNonBlank+1, i+1
			}
		}
		gap = row.numNonBlank == 0
		if !gap {
			row.fields = slices.Clone(s.fields)
			rows = append(rows, row)
		}
		at += n
	}
	return rows
}
