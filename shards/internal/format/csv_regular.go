package format

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/csvscan"
)

// scanCSV is false in tests that read every row with the splitter.
var scanCSV = true

// scannable reports whether package csvscan can read the dialect.
func (d dialect) scannable() bool {
	return scanCSV && d.separator < utf8.RuneSelf && strings.IndexByte("\x00\"\r\n", d.separator) < 0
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
func (t *table) regularRows(p *passage, size int) {
	if len(t.held) > 0 || t.opts.skipFooter > 0 || len(t.opts.skipLines) > 0 || t.opts.encoding != nil || !t.scannable() {
		return
	}
	s := &t.scanner
	s.Separator, s.Fields, s.Allowed = t.separator, len(t.names), t.syntax()
	if t.quoting == unknownQuotes { // checkQuotes has to see these
		s.Allowed &^= csvscan.Doubled | csvscan.Newlines
	} else if t.separator == '\t' {
		s.Allowed &^= csvscan.Newlines
	}
	s.Scan(t.text, min(size-len(p.text), t.reach))
	var last []byte
	taken := 0
	for _, end := range s.Ends {
		row := t.text[taken:end]
		if t.mayBeEmpty(row) {
			break
		}
		t.line, last, taken = t.lines.next, row, end
		p.ends, p.lines = append(p.ends, len(p.text)+end), append(p.lines, t.line)
		if t.lines.next++; s.Multiline {
			t.lines.next += bytes.Count(row, newline) - 1
		}
	}
	if t.reach = 2 * taken; taken > 0 { // rows behind an empty one were scanned in vain
		t.keepLast(last)
		p.text, t.text = append(p.text, t.text[:taken]...), t.text[taken:]
	}
}

// mayBeEmpty is true of each row for which isEmpty is.
func (t *table) mayBeEmpty(row []byte) bool {
	for _, c := range row {
		if c > '"' && c != t.separator {
			return false
		}
	}
	return true
}
