package csv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/storage/format/csvscan"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// rowReader reads the rows of a CSV file as raw text. A row may span several lines if it has quoted fields.
type rowReader struct {
	*text.Lines
	splitter
	structure
	csv       *file
	opts      *options
	notation  notation
	warnings  warningSet
	scanner   csvscan.Scanner
	scanLimit int // the byte limit for the next scan in appendRowsFast

	names                   []string // the column names
	isUnnamed               []bool   // for each column, whether its name is empty in the file
	indexLevels             int      // how many of the first columns are the index of a pandas DataFrame
	hasNames                bool     // whether the first row is a header even if other files begin differently
	quoteAll                bool     // whether all fields are quoted, in which case "" may mean null
	firstLine               string   // the fields of the first row, joined with newlines
	textHeads, numericHeads int      // how many numeric columns have text, or a number, in the first row

	pending            []savedText    // rows that were read ahead, but not returned yet
	lastRow            savedText      // a prefix of the most recently returned row
	firstBlankLine     int            // the number of the first blank line after the header, or 0
	gaps               gapTracker     // the blank lines between rows
	numEmptyRows       int            // the number of skipped rows that contained only separators
	firstEmptyRowLine  int            // the line number of the first separator-only row
	rowHasQuote        bool           // whether the current row contains a quote, and so was split into fields
	rowIsComplete      bool           // whether the end of the current row was found
	escapes            escapeEvidence // what the current row reveals about escapes
	firstBackslashLine int            // the first line with a quoted backslash before the quoting was settled, or 0
	sawLoneBackslash   bool           // whether such a backslash escaped nothing, which Spark never writes

	// unterminatedLine is the line number of the last row if the file ends in the middle of that row, and 0
	// otherwise. Decoders read it concurrently.
	unterminatedLine atomic.Int64
}

// savedText is a copy of a row or field, together with its line number.
type savedText struct {
	text []byte
	line int
}

// next returns the text of the next data row, or io.EOF. It omits the footer rows that the skipfooter option
// excludes.
func (t *rowReader) next(ctx context.Context, notes note.Sink) (text []byte, err error) {
	for len(t.pending) <= t.opts.skipFooter {
		if text, err = t.nextRow(ctx, notes); err == io.EOF {
			return nil, cmp.Or(t.checkTotal(ctx, notes), err)
		} else if err != nil {
			return nil, err
		} else if t.opts.skipFooter == 0 {
			break
		}
		t.pending = append(t.pending, savedText{bytes.Clone(text), t.Line})
	}
	if len(t.pending) > 0 {
		text = t.pending[0].text
		t.Line = t.pending[0].line
		t.pending = t.pending[1:]
	}
	t.saveLastRow(text)
	return text, nil
}

func (t *rowReader) saveLastRow(row []byte) {
	t.lastRow = savedText{append(t.lastRow.text[:0], row[:min(len(row), 256)]...), t.Line}
}

// nextRow returns the text of the next row, or io.EOF. It skips the lines listed in the skiprows option,
// repeated headers and, by default, empty rows.
func (t *rowReader) nextRow(ctx context.Context, notes note.Sink) ([]byte, error) {
	gapLine := 0 // the first blank line before the row
	for {
		for t.opts.skipLines[t.Lines.NextLine] {
			if _, err := t.Record(ctx, text.EndOfLine); err != nil {
				return nil, err
			}
		}
		row, err := t.Record(ctx, t.findRowEnd)
		if err != nil {
			if len(t.Text) > text.MaxLine && t.rowHasQuote {
				t.escapes = t.compareEscapes(t.Text, len(t.names), true)
				err = cmp.Or(t.checkQuotes(t.Text), err)
			}
			return nil, err
		}
		if !t.rowIsComplete {
			t.unterminatedLine.Store(int64(t.Line))
		}
		if !t.rowIsComplete && bytes.IndexByte(row, '"') >= 0 { // the end of the file
			row = ensureNewline(row)
			t.findRowEnd(row)
		}
		if t.rowHasQuote {
			if err := t.checkQuotes(row); err != nil {
				return nil, err
			}
		}
		switch {
		case t.opts.encoding != nil && bytes.Contains(row, []byte("\ufffd")):
			return nil, t.File.Err(optionErrorf("line %d: the text is not valid %s; specify a different encoding in the csv option",
				t.Line, t.opts.raw["encoding"]))
		case t.repeatsHeader(row):
			if err := t.skipRepeatedHeader(notes); err != nil {
				return nil, err
			}
		case !t.isEmptyRow(row):
			if gapLine > 0 {
				t.checkGap(gapLine)
			}
			return row, nil
		case isBlankLine(t.withSpaces(row)):
			gapLine = cmp.Or(gapLine, t.Line)
			if len(t.names) == 1 && t.opts.keepEmpty {
				return newline, nil
			} else if t.firstBlankLine == 0 && t.names != nil {
				t.firstBlankLine = t.Line
			}
		case t.opts.keepEmpty:
			return row, nil
		default:
			t.numEmptyRows++
			if t.numEmptyRows == 1 {
				t.firstEmptyRowLine = t.Line
			}
		}
	}
}

func isBlankLine(line []byte) bool { return len(bytes.TrimLeft(line, " \r\n")) == 0 }

// isEmptyRow reports whether text, the most recently read row, contains only separators and spaces. In a file that
// quotes every field, empty quoted fields also count as empty.
func (t *rowReader) isEmptyRow(text []byte) bool {
	wasSplit := t.rowHasQuote && t.rowIsComplete
	if wasSplit && t.quoteAll && len(t.fields) > 1 {
		return !slices.ContainsFunc(t.fields, func(field []byte) bool { return len(field) > 0 })
	}
	for _, c := range text {
		isSpace := c == ' ' || c == '\r' || c == '\n' || c == '\t' && t.tabsSeparate
		isSeparator := c == t.separator || c == ':' && t.separator == doubleColon
		if !isSpace && !isSeparator {
			return false
		}
	}
	return true
}

// findRowEnd returns the length in bytes of the first row in rows, or -1 if that row is incomplete or more text is
// needed to interpret its quotes. It updates t.rowHasQuote, t.rowIsComplete and t.escapes.
func (t *rowReader) findRowEnd(rows []byte) int {
	n := text.EndOfLine(rows)
	t.rowHasQuote = n >= 0 && bytes.IndexByte(rows[:n], '"') >= 0
	if t.rowHasQuote {
		n = t.split(rows)
		if !t.examineEscapes(rows, n) {
			n = -1
		}
	}
	t.rowIsComplete = n >= 0
	return n
}

// addTruncationHint adds a hint to err that the file may be truncated, if the file ends in the middle of the row at
// the given line. Otherwise it returns err unchanged.
func (t *rowReader) addTruncationHint(err error, line int) error {
	if int64(line) != t.unterminatedLine.Load() {
		return err
	}
	return fmt.Errorf("%w; the file ends in the middle of this row, so it may be truncated; try copying it again", err)
}

// fieldCountError returns the error for a row whose field count differs from the header's. It examines the row's text
// to suggest a fix.
func (t *rowReader) fieldCountError(fields int, text []byte, isFirstRow bool) error {
	var cause string
	switch {
	case fields > maxFields:
		return fmt.Errorf("the row has more than %d fields, but the first line has %d", maxFields, len(t.names))
	case bytes.HasPrefix(text, []byte("```")):
		return errors.New("the line is a Markdown code fence; remove it")
	case !t.quoting.usesBackslash() && bytes.Contains(text, backslashQuote):
		cause = "if a backslash escapes quotes in this file, " + escapeAdvice
	case isMultiline(text):
		cause = "a quoted field spans several lines; to read quotes as text, set quoting=none in the csv option"
	case isFirstRow && fields == len(t.names)+1 && bytes.HasSuffix(bytes.TrimRight(text, "\r\n"), []byte(separatorText(t.separator))):
		cause = "the row ends with a separator; add one to the header, or set skiprows=1 and header=none in the csv option"
	case isFirstRow:
		cause = "if the first line is a title or the file uses a different separator, set skiprows or sep in the csv option"
	case fields > len(t.names):
		cause = "quote values that contain the separator, or set sep in the csv option"
	default:
		cause = "if the row is a comment, a total or a footer, set skiprows or skipfooter in the csv option"
	}
	if t.csv.isFormatGuessed() {
		cause += `; if the file is not a table, set Options.Format to "text" or "json"`
	}
	return optionErrorf("the row has %d fields, but the first line has %d; %s", fields, len(t.names), cause)
}
