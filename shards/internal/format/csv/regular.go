package csv

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/csvscan"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// useScanner is false in tests that read every row with the splitter.
var useScanner = true

// scannable reports whether package csvscan can read the dialect.
func (d dialect) scannable() bool {
	return useScanner && d.separator < utf8.RuneSelf && strings.IndexByte("\x00\"\r\n", d.separator) < 0
}

// syntax returns what package csvscan and the splitter read alike.
func (d dialect) syntax() (allowed csvscan.Syntax) {
	switch d.quoting {
	case unknownQuotes, doubledQuotes:
		allowed = csvscan.Quotes | csvscan.Newlines | csvscan.Doubled | csvscan.Backslashes
	case backslashQuotes:
		allowed = csvscan.Quotes | csvscan.Newlines
	}
	if d.separator != ' ' {
		allowed |= csvscan.Empty
	}
	return allowed
}

// regularRows adds the next rows to a passage, as far as next would return them without
// learning or noting anything. It stops when the passage has size bytes, or earlier.
func (t *table) regularRows(p *text.Passage, size int) {
	if len(t.held) > 0 || t.opts.skipFooter > 0 || len(t.opts.skipLines) > 0 || t.opts.encoding != nil || !t.scannable() {
		return
	}
	s := &t.scanner
	s.Separator = t.separator
	s.Fields = len(t.names)
	s.Allowed = t.syntax()
	if t.quoting == unknownQuotes { // checkQuotes has to see these
		s.Allowed &^= csvscan.Doubled | csvscan.Newlines
	} else if t.separator == '\t' {
		s.Allowed &^= csvscan.Newlines
	}
	s.Scan(t.Text, min(size-len(p.Text), t.reach))
	var last []byte
	taken := 0
	for _, end := range s.Ends {
		row := t.Text[taken:end]
		if t.mayBeEmpty(row) {
			break
		}
		t.Line = t.Lines.NextLine
		last = row
		taken = end
		p.Ends, p.Lines = append(p.Ends, len(p.Text)+end), append(p.Lines, t.Line)
		t.Lines.NextLine++
		if s.Multiline {
			t.Lines.NextLine += bytes.Count(row, newline) - 1
		}
	}
	t.reach = 2 * taken
	if taken > 0 { // rows after an empty one were scanned for nothing
		t.keepLast(last)
		p.Text, t.Text = append(p.Text, t.Text[:taken]...), t.Text[taken:]
	}
}

// mayBeEmpty is a quick test before isEmpty. If it returns false, the row isn't empty.
func (t *table) mayBeEmpty(row []byte) bool {
	for _, c := range row {
		if c > '"' && c != t.separator {
			return false
		}
	}
	return true
}
