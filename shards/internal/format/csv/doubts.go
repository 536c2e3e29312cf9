package csv

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// The heuristics in this file only decide whether to warn that a file may not be a plain table. They never affect the
// rows that are read.

const textAdvice = `set Options.Format to "text" to read each line as one row`

// specialToken matches a tokenizer's special token, such as <|endoftext|>.
var specialToken = lazy.Regexp(`<\|\w+\|>`)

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
	case format.HasSuffix(name, []string{".text"}):
		return "its extension indicates plain text; " + textAdvice
	case l.separator == '|' && specialToken().Match(firstLine):
		return fmt.Sprintf("the separator is part of %q; %s", specialToken().Find(firstLine), textAdvice)
	case l.textHeads+l.numericHeads > 0: // a column of numbers is strong evidence of a table
		return ""
	}
	if value, ok := head.rows(l.dialect).findConstantField(); ok {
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

// gapTracker records the gaps in a table. A gap consists of one or more blank lines between two rows.
type gapTracker struct {
	lineAfterRow int // the line that follows the first row after the latest gap, or 0 before the first gap
	hasWarned    bool
}

// checkGap is called after reading a row that follows a gap, which starts at gapLine. It warns if the gaps divide the
// rows into groups, such as the sentences of a CoNLL file, or if the user asked to keep blank lines. A file with a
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
			"so the boundaries between groups of rows, such as sentences, are lost; "+
			`set Options.Format to "text" and omit the csv option to read every line, `+
			"or set skip_blank_lines=true in the csv option to confirm")
	}
}
