package csv

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/storage/format/csvscan"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
)

// useScanner enables the csvscan fast path. Tests turn it off to parse every row with the splitter.
var useScanner = true

// supportsFastScan reports whether the fast scanner in package csvscan can parse this dialect.
func (d dialect) supportsFastScan() bool {
	return useScanner && d.separator < utf8.RuneSelf && strings.IndexByte("\x00\"\r\n", d.separator) < 0
}

// hasSeparatingTab reports whether rows contain a tab that separates fields like a space. Package csvscan knows only
// one separator.
func (d dialect) hasSeparatingTab(rows []byte) bool {
	return d.tabsSeparate && bytes.IndexByte(rows, '\t') >= 0
}

// fastScanSyntax returns the CSV features that package csvscan may accept for this dialect, because it parses them
// exactly as the general parser does.
func (d dialect) fastScanSyntax() (allowed csvscan.Syntax) {
	switch d.quoting {
	case unknownQuotes, unknownEscapes, doubledQuotes:
		allowed = csvscan.Quotes | csvscan.Newlines | csvscan.Doubled | csvscan.Backslashes
	case likelyBackslashQuotes, backslashQuotes:
		allowed = csvscan.Quotes | csvscan.Newlines
	}
	if d.separator != ' ' {
		allowed |= csvscan.Empty
	}
	return allowed
}

// appendRowsFast appends buffered rows to p in bulk, using package csvscan. It stops once p holds size bytes, or
// earlier, and always before a row that t.next must handle because it could affect quoting detection or cause a
// warning.
func (t *rowReader) appendRowsFast(p *text.Segment, size int) {
	needsRowChecks := t.opts.skipFooter > 0 || len(t.opts.skipLines) > 0 || t.opts.encoding != nil
	if len(t.pending) > 0 || needsRowChecks || !t.supportsFastScan() {
		return
	}
	s := &t.scanner
	s.Separator = t.separator
	s.Fields = len(t.names)
	s.Allowed = t.fastScanSyntax()
	if !t.quoting.isSettled() { // leave these rows to checkQuotes
		s.Allowed &^= csvscan.Doubled
		if t.firstBackslashLine == 0 {
			s.Allowed &^= csvscan.Backslashes
		}
	}
	if t.separator == '\t' || t.separator == ' ' {
		s.Allowed &^= csvscan.Newlines
	}
	s.Scan(t.Text, min(size-len(p.Text), t.scanLimit))
	limit := len(t.Text)
	backslashesMayEscape := !t.quoting.isSettled() && t.firstBackslashLine > 0 && !t.sawLoneBackslash
	if backslashesMayEscape && len(s.Ends) > 0 {
		if i := bytes.Index(t.Text[:s.Ends[len(s.Ends)-1]], backslashQuote); i >= 0 {
			limit = i // this quote may not be the end of its field
		}
	}
	var last []byte
	taken := 0
	for _, end := range s.Ends {
		row := t.Text[taken:end]
		if end > limit || t.mayBeEmpty(row) || t.repeatsHeader(row) || t.hasSeparatingTab(row) {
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
	t.scanLimit = 2 * taken // limits wasted work, since rows scanned after an empty row are discarded
	if taken > 0 {
		t.saveLastRow(last)
		p.Text, t.Text = append(p.Text, t.Text[:taken]...), t.Text[taken:]
	}
}

// mayBeEmpty is a fast, conservative test for a row without any values. If it returns false, the row is definitely
// not empty.
func (t *rowReader) mayBeEmpty(row []byte) bool {
	for _, c := range row {
		if c > '"' && c != t.separator {
			return false
		}
	}
	return true
}
