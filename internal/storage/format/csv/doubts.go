package csv

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// structure holds what a rowReader has found out about the lines of its file that are not rows of data.
type structure struct {
	detected    *layout // nil if the file is empty
	tableLine   int     // the line on which the table starts
	doubt       error   // the first reason to believe that the file would be misread
	lacksHeader bool    // whether the first row is data, although it contains text
	isChecked   bool    // whether checkStructure has been called
	repeatedHeaders
}

// doubtf returns an error about the given line that says which setting resolves it. Options.SkipBad never skips it.
func (t *rowReader) doubtf(line int, message string, args ...any) error {
	if t.csv.set.trustsIndex {
		message += "; then build the index again"
	}
	return t.File.Err(optionErrorf("line %d: %s", line, fmt.Sprintf(message, args...)))
}

// addDoubt keeps an error for checkStructure, unless there already is one. The comparison of a dataset's files may
// resolve a doubt, so finding one must not stop it. An old index has settled every doubt in favor of the default reading.
func (t *rowReader) addDoubt(line int, message string, args ...any) {
	if t.doubt == nil && !t.csv.set.trustsIndex {
		t.doubt = t.doubtf(line, message, args...)
	}
}

// checkStructure returns the first doubt about the start of the file, or else notes its corrections.
func (t *rowReader) checkStructure(notes note.Sink) error {
	t.isChecked = true
	switch {
	case t.doubt != nil || t.detected == nil:
		return t.doubt
	case t.separator == doubleColon:
		return t.noteCorrection(notes, correction.CSVDoubleColon)
	case t.lacksHeader:
		return t.noteCorrection(notes, correction.CSVFirstRow)
	case t.detected.wasReadAsText && !t.csv.set.trustsIndex:
		notes.Correct(correction.CSVSpaces)
	}
	return nil
}

const textAdvice = `set Options.Format to "text" to read each line as one row`

// specialToken matches a tokenizer's special token, such as <|endoftext|>.
var specialToken = lazy.Regexp(`<\|\w+\|>`)

// splitsSpecialToken reports whether separator occurs in the first line only within special tokens.
func (h fileHead) splitsSpecialToken(separator byte) bool {
	firstLine, _, _ := bytes.Cut(bytes.TrimSpace(h.text), newline)
	return separator == '|' && specialToken().Match(firstLine) && !bytes.ContainsRune(specialToken().ReplaceAll(firstLine, nil), '|')
}

// isFormatGuessed reports whether the file is read as CSV only because of its contents.
func (f *file) isFormatGuessed() bool {
	return !f.set.hasExplicitFormat && !f.set.opts.isSet("sep") && !format.HasSuffix(f.Name, []string{csvSuffix, tsvSuffix})
}

// formatDoubt returns a reason to doubt that the named file is a table, followed by advice. It returns "" if there is
// no such reason.
func (l *layout) formatDoubt(name string, head fileHead) string {
	firstLine, _, _ := bytes.Cut(bytes.TrimSpace(head.text), newline)
	switch {
	case bytes.HasPrefix(firstLine, []byte("[")) && json.Valid(firstLine): // the JSON reader accepts only lines of objects
		return "its first line is a JSON array; " + textAdvice
	case format.HasSuffix(name, []string{".json", ".jsonl", ".ndjson"}):
		return `its extension indicates JSON; set Options.Format to "json" to read it as JSON`
	case head.splitsSpecialToken(l.separator):
		return fmt.Sprintf("the separator is part of %q; %s", specialToken().Find(firstLine), textAdvice)
	case l.textHeads+l.numericHeads > 0: // a column of numbers is strong evidence of a table
		return ""
	case format.HasSuffix(name, []string{".text"}):
		return "its extension indicates plain text; " + textAdvice
	}
	rows := head.rows(l.dialect)
	value, isConstant := rows.findConstantField()
	if isConstant && (len(value) > 0 || rows[0].numNonBlank < 2) { // a table may end its rows with a separator
		return fmt.Sprintf("one field is %.40q in all of its first lines; %s", value, textAdvice)
	}
	return ""
}

// findConstantField returns the value of a column that is the same in all rows. That includes the first row, so a
// constant column with a name does not count.
func (rows headRows) findConstantField() (value []byte, ok bool) {
	if len(rows) < 3 { // two rows may agree by chance
		return nil, false
	}
	for i, first := range rows[0].fields {
		differs := func(row headRow) bool { return i >= len(row.fields) || !bytes.Equal(row.fields[i], first) }
		if !slices.ContainsFunc(rows, differs) {
			return first, true
		}
	}
	return nil, false
}

// looksLikeTokenGroups reports whether blank lines divide the rows into at least three groups, and the first row has
// words, but no typical column name. The sentences of a CoNLL file look like that.
func (rows headRows) looksLikeTokenGroups() bool {
	if len(rows) < 3 || len(rows[0].fields) < 2 || !slices.ContainsFunc(rows[0].fields, isTextField) {
		return false
	}
	if slices.ContainsFunc(rows[0].fields, func(field []byte) bool { return isCommonColumnName(string(field)) }) {
		return false
	}
	gaps := 0
	for _, row := range rows[2:] {
		if row.followsEmptyRow {
			gaps++
		}
	}
	return gaps >= 2 && gaps < len(rows)-2
}

const groupsAdvice = `set Options.Format to "text" and omit the csv option to read every line, ` +
	"or set skip_blank_lines=true in the csv option to skip the blank lines"

// doubtTokenGroups adds a doubt if skipping the blank lines would join the sentences of a file without a header.
func (t *rowReader) doubtTokenGroups() {
	isSkipConfirmed := t.opts.isSet("skip_blank_lines") && !t.opts.keepEmpty
	mayLackHeader := t.detected.firstRow >= ambiguousRow || t.csv.isFormatGuessed()
	if t.opts.isSet("header") {
		mayLackHeader = t.opts.header < 0
	}
	if t.detected.hasTokenGroups && mayLackHeader && !isSkipConfirmed {
		t.addDoubt(t.Line, "blank lines divide the rows into groups, such as the sentences of a CoNLL file, "+
			"and a table would lose these boundaries; "+groupsAdvice)
	}
}

// gapTracker records the gaps in a table. A gap consists of one or more blank lines between two rows.
type gapTracker struct {
	lineAfterRow int // the line that follows the first row after the latest gap, or 0 before the first gap
	hasWarned    bool
}

// checkGap is called after reading a row that follows a gap, which starts at gapLine. It warns if the gaps divide the
// rows into groups, or if the user asked to keep blank lines. A file with a
// blank line after every row has no groups.
func (t *rowReader) checkGap(gapLine int) {
	isSkipConfirmed := t.opts.isSet("skip_blank_lines") && !t.opts.keepEmpty
	if len(t.names) < 2 || isSkipConfirmed || t.gaps.hasWarned { // addEndOfFileWarnings covers a single column
		return
	}
	endsGroup := t.gaps.lineAfterRow > 0 && gapLine > t.gaps.lineAfterRow
	t.gaps.lineAfterRow = t.Lines.NextLine
	if endsGroup || t.opts.keepEmpty {
		t.gaps.hasWarned = true
		t.warnings.add(t.firstBlankLine, "", "blank lines are always skipped in a table with several columns, "+
			"so the boundaries between groups of rows, such as sentences, are lost; "+groupsAdvice)
	}
}
