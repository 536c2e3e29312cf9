package csv

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// This file detects how a CSV file quotes its fields. Rows at the start of the file vote. If none of them reveals the
// style, the first later row that does decides, and the file is read again if necessary.
//
// Some rows are valid with both escape styles but have different values: "a\\b" has two backslashes in RFC 4180, and
// one for Spark. If no other row decides, the name of the file does.

const escapeAdvice = `set escapechar to a backslash in the csv option (in Python, csv={"escapechar": "\\"})`

// maxLookahead is the number of bytes after a row that may be examined to interpret the row's quotes.
const maxLookahead = 1 << 20

var backslashQuote = []byte(`\"`)

// isNamedBySpark reports whether the file has the name of a Spark output file.
func (f *file) isNamedBySpark() bool { return sparkFile().MatchString(f.Name) }

// escapeEvidence is the result of parsing the same text with doubled quotes and with backslash escapes.
type escapeEvidence struct {
	// style is the only style that fits, or likelyBackslashQuotes if both fit and a writer that escapes all
	// backslashes may have written them. Otherwise it is unknownQuotes.
	style            quoting
	length           int  // the length of the first row with backslash escapes, if that row is valid
	hasLoneBackslash bool // whether both styles fit, and a quoted field contains a backslash that escapes nothing
	needsMoreText    bool // whether the text ended before the comparison did
}

// compareEscapes parses the start of text in both escape styles. The styles may disagree on where a row ends, so it
// continues until one of them meets an invalid row, or both end a row at the same offset. A valid row has n fields,
// or any number if n is 0. atEOF says whether text extends to the end of the file.
func (d dialect) compareEscapes(text []byte, n int, atEOF bool) (evidence escapeEvidence) {
	type attempt struct {
		splitter
		end int // the offset after the last valid row
	}
	advance := func(a *attempt) (isValid bool) {
		rest := text[a.end:]
		length := a.split(rest)
		if length < 0 && atEOF && len(rest) > 0 {
			length = min(a.split(ensureNewline(rest)), len(rest))
		}
		if length < 0 {
			evidence.needsMoreText = evidence.needsMoreText || !atEOF
			return false
		}
		hasRightWidth := n == 0 || len(a.fields) == n || isBlankLine(rest[:length])
		if a.hasTextAfterQuote || !hasRightWidth {
			return false
		}
		a.end += length
		return true
	}
	doubled := attempt{splitter: splitter{dialect: d, keepEscapes: true, isStrict: true}}
	backslash := doubled
	doubled.quoting, backslash.quoting = doubledQuotes, backslashQuotes
	fitsDoubled, fitsBackslash := advance(&doubled), advance(&backslash)
	hasEscape, hasLoneBackslash := backslash.hasEscape, backslash.hasLoneBackslash
	evidence.length = backslash.end
	for fitsDoubled && fitsBackslash && doubled.end != backslash.end {
		if doubled.end < backslash.end {
			fitsDoubled = advance(&doubled)
		} else {
			fitsBackslash = advance(&backslash)
		}
	}
	switch {
	case evidence.needsMoreText:
	case fitsDoubled && !fitsBackslash:
		evidence.style = doubledQuotes
	case fitsBackslash && !fitsDoubled:
		evidence.style = backslashQuotes
	case fitsDoubled && hasLoneBackslash:
		evidence.hasLoneBackslash = true
	case fitsDoubled && hasEscape:
		evidence.style = likelyBackslashQuotes
	}
	return evidence
}

// inferQuoting returns the quoting style that row indicates, given that it should have n fields, or unknownQuotes if
// the row is inconclusive. s must have just split the row, and isComplete says whether that found the end of the row.
// escapes is the result of compareEscapes, which is only required if the row contains a backslash.
func (s *splitter) inferQuoting(row []byte, isComplete bool, n int, escapes escapeEvidence) quoting {
	if escapes.style == backslashQuotes {
		return backslashQuotes
	}
	if isComplete && !s.hasTextAfterQuote && len(s.fields) == n {
		switch spansLines := isMultiline(row); {
		case spansLines && s.separator == '\t' && !s.hasEscape && linesLookLikeTSVRows(row, n):
			return bareQuotes
		case escapes.style != unknownQuotes:
			return escapes.style
		case s.hasEscape && !s.quoting.usesBackslash():
			return doubledQuotes
		case spansLines:
			return unknownEscapes
		}
		return unknownQuotes
	}
	other := splitter{dialect: s.dialect, keepEscapes: true} // unlike compareEscapes, it allows quotes in unquoted fields
	for _, other.quoting = range []quoting{backslashQuotes, bareQuotes} {
		length := other.split(row)
		splitsCleanly := length > 0 && !other.hasTextAfterQuote && len(other.fields) == n
		isUnquotedTSV := other.quoting == bareQuotes && (s.separator == '\t' || s.separator == doubleColon)
		if splitsCleanly && (other.hasEscape || isUnquotedTSV) {
			return other.quoting
		}
	}
	return unknownQuotes
}

// detectQuoting returns the quoting style indicated by the most rows in head, or unknownQuotes if no row indicates
// one.
func detectQuoting(head fileHead, d dialect, isWholeFile, isNamedBySpark bool) quoting {
	if bytes.IndexByte(head.text, '"') < 0 {
		return unknownQuotes
	}
	rows := head.rows(d)
	if len(rows) == 0 {
		return unknownQuotes
	}
	s, columns := splitter{dialect: d, keepEscapes: true}, len(rows[0].fields)
	if first := head.text[rows[0].offset:]; d.compareEscapes(first, 0, isWholeFile).style == backslashQuotes {
		escaped := splitter{dialect: d, keepEscapes: true}
		escaped.quoting = backslashQuotes
		escaped.split(first)
		columns = len(escaped.fields)
	}
	var votes [bareQuotes + 1]int
	for rest := head.text; len(rest) > 0; {
		row, length := rest, s.split(rest)
		if length >= 0 {
			row = rest[:length]
		} else if !isWholeFile {
			break
		}
		var escapes escapeEvidence
		if bytes.IndexByte(row, '\\') >= 0 {
			escapes = d.compareEscapes(rest, columns, isWholeFile)
		}
		if escapes.needsMoreText {
			break
		}
		votes[s.inferQuoting(row, length >= 0, columns, escapes)]++
		if escapes.style == backslashQuotes {
			row = rest[:escapes.length]
		}
		rest = rest[len(row):]
	}
	// A row that fits both escape styles votes only against bareQuotes.
	quoted := max(votes[doubledQuotes], votes[backslashQuotes]) + votes[unknownEscapes]
	switch {
	case votes[bareQuotes] > quoted:
		return bareQuotes
	case votes[backslashQuotes] > votes[doubledQuotes]:
		return backslashQuotes
	case votes[doubledQuotes] > 0:
		return doubledQuotes
	case votes[likelyBackslashQuotes] > 0 && isNamedBySpark:
		return likelyBackslashQuotes
	case votes[unknownEscapes] > 0:
		return unknownEscapes
	}
	return unknownQuotes
}

// showsBackslashEscapes reports whether text, the start of a file, is a table with backslash escapes. This must be
// known before the separator is detected, because with doubled quotes, parts of values would look like separators.
// separator is 0 unless it is already known.
func showsBackslashEscapes(text []byte, separator byte, isWholeFile bool) bool {
	if !bytes.Contains(text, backslashQuote) {
		return false
	}
	if separator == 0 {
		escaped := newHead(text)
		escaped.usesBackslash = true
		separator, _ = guessSeparator(escaped)
	}
	return separator != 0 && detectQuoting(newHead(text), dialect{separator: separator}, isWholeFile, false) == backslashQuotes
}

// examineEscapes sets t.escapes for the first row in rows, which t has just split and which has the given length, or
// -1 if it is incomplete. It returns false if more of the file must be buffered first.
func (t *rowReader) examineEscapes(rows []byte, length int) bool {
	t.escapes = escapeEvidence{}
	if t.names == nil || t.opts.quoting != unknownQuotes || t.quoting == bareQuotes {
		return true
	}
	if length < 0 && !t.EOF {
		return false
	} else if length < 0 {
		length = len(rows)
	} else if isValid := !t.hasTextAfterQuote && len(t.fields) == len(t.names); isValid {
		if t.quoting.isSettled() || bytes.IndexByte(rows[:length], '\\') < 0 {
			return true
		}
	}
	limit := length + maxLookahead
	t.escapes = t.compareEscapes(rows[:min(len(rows), limit)], len(t.names), t.EOF && len(rows) <= limit)
	return !t.escapes.needsMoreText || len(rows) > limit
}

// checkQuotes examines the quotes in text, the most recently read row, and returns an error if they would be misread.
// It returns format.ErrAgain if the row reveals a different quoting style, so that the file must be read again.
func (t *rowReader) checkQuotes(text []byte) error {
	if t.names == nil || t.opts.quoting != unknownQuotes {
		return nil
	}
	if t.quoting == bareQuotes {
		t.warnings.add(t.Line, "", "quotes are read as text because this file does not appear to use quoted fields; "+
			"set quoting=none in the csv option to confirm, or quoting=minimal to parse them")
		return nil
	}
	inferred := t.inferQuoting(text, t.rowIsComplete, len(t.names), t.escapes)
	if !t.quoting.isSettled() {
		if err := t.updateQuoting(inferred); err != nil {
			return err
		}
	} else if t.escapes.style.isSettled() && t.escapes.style != t.quoting && !t.csv.set.trustsIndex {
		return t.doubtf(t.Line, `the file escapes quotes both as "" and as \", so this row would be misread; `+
			"to choose a style, "+escapeAdvice+", or set quoting=minimal")
	}
	if !t.rowIsComplete || !isMultiline(text) || t.csv.set.trustsIndex {
		return nil
	}
	startsWithSpace := func(field []byte) bool { return len(field) > 0 && field[0] <= ' ' }
	quoteIsWord := t.separator == ' ' && slices.ContainsFunc(t.fields, startsWithSpace) // as in CoNLL files
	if t.hasTextAfterQuote || inferred == bareQuotes || quoteIsWord {
		return t.doubtf(t.Line, "a quoted field continues until line %d, but its quote may be a stray one; "+
			"set quoting=none in the csv option to read quotes as text, or quoting=minimal to read these lines as one row", t.Lines.NextLine-1)
	}
	return nil
}

// updateQuoting changes t.quoting, which is not settled yet, given the style that the current row indicates. It
// returns format.ErrAgain if the new style parses rows differently.
func (t *rowReader) updateQuoting(inferred quoting) error {
	old := t.quoting
	t.sawLoneBackslash = t.sawLoneBackslash || t.escapes.hasLoneBackslash
	if inferred == likelyBackslashQuotes || t.escapes.hasLoneBackslash {
		t.firstBackslashLine = cmp.Or(t.firstBackslashLine, t.Line)
	}
	switch {
	case old == likelyBackslashQuotes && (t.escapes.style == doubledQuotes || t.escapes.hasLoneBackslash):
		t.quoting = doubledQuotes // by default, Spark escapes every backslash in a quoted field
	case inferred == likelyBackslashQuotes && !t.csv.isNamedBySpark():
	case inferred == bareQuotes && old != unknownQuotes:
	case inferred > old:
		t.quoting = inferred
	}
	if t.quoting == bareQuotes || t.quoting.usesBackslash() != old.usesBackslash() {
		t.csv.quoting.Store(int32(t.quoting))
		return format.ErrAgain
	}
	if t.quoting == backslashQuotes { // a later read need not warn about the earlier rows
		t.csv.quoting.Store(int32(t.quoting))
	}
	return nil
}

// warnIfEscapesAreAmbiguous records a warning if only the file's name says that backslashes are escapes.
func (t *rowReader) warnIfEscapesAreAmbiguous() {
	if t.quoting == likelyBackslashQuotes {
		t.warnings.add(max(t.firstBackslashLine, 1), "", "a backslash in a quoted field is read as an escape character "+
			"because the file is named like Spark's output, but it may be ordinary text; "+
			"to confirm, "+escapeAdvice+", or set quoting=minimal to keep all backslashes")
	}
}

// streamedEscapesError returns the error for a stream that has returned rows with backslashes before the current row
// changed the quoting style.
func (t *rowReader) streamedEscapesError() error {
	advice := "set quoting=minimal in the csv option instead of escapechar"
	if t.quoting == bareQuotes {
		advice = "set quoting=none in the csv option"
	} else if t.quoting.usesBackslash() {
		advice = escapeAdvice
	}
	return t.doubtf(t.firstBackslashLine, "the stream may have returned wrong values for quoted fields with backslashes, "+
		"because the file's quoting style only became clear on line %d; %s", t.Line, advice)
}

// linesLookLikeTSVRows reports whether every non-blank line of text has n tab-separated fields, with numbers in the
// same columns.
func linesLookLikeTSVRows(text []byte, n int) bool {
	var first [][]byte
	for line := range bytes.Lines(text) {
		fields := bytes.SplitN(line, []byte{'\t'}, n+1)
		if isBlankLine(line) {
			continue
		} else if len(fields) != n {
			return false
		} else if first == nil {
			first = fields
		}
		for i, field := range fields {
			if isNumericField(first[i]) && isTextField(field) {
				return false
			}
			if isTextField(first[i]) && isNumericField(field) {
				return false
			}
		}
	}
	return n > 1
}
