package csv

import (
	"bytes"
	"slices"
)

// fileHead is the start of a file. Most detections split it alike, so it keeps its rows.
type fileHead struct {
	text  []byte
	split map[dialect]headRows
}

func newHead(text []byte) fileHead { return fileHead{text, map[dialect]headRows{}} }

// rows is rowsOf. The caller must not change the result.
func (h fileHead) rows(d dialect) headRows {
	d.quoting = max(d.quoting, doubledQuotes)
	d.skipSpace = d.skipSpace && h.indented(d.separator)
	if h.split[d] == nil {
		h.split[d] = rowsOf(h.text, d)
	}
	return h.split[d]
}

// indented reports whether a field may begin with a space.
func (h fileHead) indented(separator byte) bool {
	return bytes.HasPrefix(h.text, []byte(" ")) || bytes.Contains(h.text, []byte{separator, ' '}) || bytes.Contains(h.text, []byte("\n "))
}

// headRow is one of the first rows of a file.
type headRow struct {
	fields [][]byte
	at     int  // its offset in the text
	gap    bool // whether an empty row is above it
	quoted bool // whether all fields are quoted
	filled int  // the number of fields that aren't blank
	width  int  // the number of fields up to the last such one
}

// headRows are the first rows of a file that aren't empty.
type headRows []headRow

// rowsOf returns the first rows of a text.
func rowsOf(head []byte, d dialect) (rows headRows) {
	s, gap := splitter{dialect: d, raw: true}, false
	for at := 0; len(rows) < 500; {
		n := s.split(head[at:])
		if n < 0 || s.stray && multiline(head[at:at+n]) { // a bare quote must not hide the next rows
			s.quoting = bareQuotes
			n, s.quoting = s.split(head[at:]), d.quoting
		}
		if n < 0 {
			break
		}
		row := headRow{at: at, gap: gap, quoted: s.enclosed == len(s.fields)}
		for i, field := range s.fields {
			if len(bytes.TrimSpace(field)) > 0 {
				row.filled, row.width = row.filled+1, i+1
			}
		}
		if gap = row.filled == 0; !gap {
			row.fields = slices.Clone(s.fields)
			rows = append(rows, row)
		}
		at += n
	}
	return rows
}
