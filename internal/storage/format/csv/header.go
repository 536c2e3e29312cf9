package csv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/columns/colnames"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// separatorLine matches Excel's optional first line that declares the separator, such as "sep=;".
var separatorLine = lazy.Regexp(`^"?(?i:sep)=([\t -!#-~])"?[,;\t]*\r?\n`)

var errEncoding = optionErrorf("%w; to read the CSV file without converting it, "+
	"specify its encoding in the csv option, such as encoding=cp1252", text.ErrEncoding)

// peekLines returns about 64 KiB of complete lines without consuming them, or more if the lines are very long. atEOF
// reports whether they extend to the end of the file.
func (t *rowReader) peekLines() (head []byte, atEOF bool, err error) {
	for size := 1 << 16; ; size *= 2 {
		for len(t.Text) <= size && !t.EOF {
			if err := t.Fill(); err != nil {
				return nil, false, err
			}
		}
		if len(t.Text) <= size {
			return ensureNewline(t.Text), true, nil
		}
		head = t.Text[:size]
		if bytes.Count(head, newline) > 3 || size >= 1<<23 {
			return head[:bytes.LastIndexByte(head, '\n')+1], false, nil
		}
	}
}

// discard skips the next n buffered bytes, and updates the line number.
func (t *rowReader) discard(n int) {
	t.Lines.NextLine += bytes.Count(t.Text[:n], newline)
	t.Text = t.Text[n:]
}

// findHeader detects the CSV dialect, and skips any title or metadata lines before the table.
func (t *rowReader) findHeader(ctx context.Context) error {
	t.separator, t.tabsSeparate = t.opts.separator, t.opts.tabsSeparate
	if m := separatorLine().FindSubmatch(t.Text); m != nil {
		t.separator = cmp.Or(t.separator, m[1][0])
		t.discard(len(m[0]))
	}
	for above := t.opts.header; t.Lines.NextLine <= t.opts.skipFirst || above > 0; {
		line, err := t.Record(ctx, text.EndOfLine)
		if err != nil {
			return err
		} else if t.Line > t.opts.skipFirst && !t.opts.skipLines[t.Line] && !isBlankLine(t.withSpaces(line)) {
			above--
		}
	}
	head, whole, err := t.peekLines()
	if err != nil {
		return err
	}
	l := t.csv.layout.Load()
	if l == nil || l.headSize != len(head) || t.csv.quoting.Load() != 0 {
		l = t.detectLayout(newHead(t.withSpaces(head)), whole, cmp.Or(t.opts.quoting, quoting(t.csv.quoting.Load())))
		t.csv.layout.Store(l)
	}
	t.dialect = l.dialect
	t.textHeads = l.textHeads
	t.numericHeads = l.numericHeads
	t.quoteAll = l.quoteAll
	t.detected = l
	if l.doubt != "" {
		t.addDoubt(t.Lines.NextLine, `the lines have the separator %q of a table, but %s, or to "csv" to read a table`,
			separatorText(t.separator), l.doubt)
	}
	if l.tableOffset > 0 {
		line, title := t.Lines.NextLine, bytes.TrimSpace(head[:text.EndOfLine(head)])
		t.discard(l.tableOffset)
		if t.separator != ' ' {
			t.warnings.add(line, "", "skipping %.40q, which looks like a title or metadata, "+
				"and reading the table from line %d; "+
				"set skiprows=%d in the csv option to confirm, or header=0 to keep all lines",
				title, t.Lines.NextLine, t.Lines.NextLine-1)
		}
	}
	if l.separatorDoubt != "" {
		t.addDoubt(t.Lines.NextLine, "%s", l.separatorDoubt)
	} else if t.csv.set.hasExplicitFormat && t.opts.separator == 0 {
		t.doubtIgnoredTabs(head[l.tableOffset:])
	}
	t.tableLine = t.Lines.NextLine
	t.notation = t.opts.notation
	if t.separator != ';' && !l.hasDecimalCommas {
		t.notation.decimal = cmp.Or(t.notation.decimal, '.')
	}
	return nil
}

// withSpaces returns text with a space for each tab that counts as one, for the heuristics that inspect a file's layout.
func (d dialect) withSpaces(text []byte) []byte {
	if !d.hasSeparatingTab(text) {
		return text
	}
	return bytes.ReplaceAll(text, []byte("\t"), []byte(" "))
}

// doubtIgnoredTabs adds a doubt if the table that begins with head gets a single column, although at least half of its
// lines contain tabs. That happens if a title is followed by rows of different lengths.
func (t *rowReader) doubtIgnoredTabs(head []byte) {
	first, _, _ := bytes.Cut(bytes.TrimLeft(head, "\r\n"), newline)
	if t.separator != ',' || bytes.ContainsRune(first, ',') { // the comma is the default if no separator is found
		return
	}
	lines, linesWithTabs := 0, 0
	for line := range bytes.Lines(quotedText().ReplaceAllLiteral(head, []byte("text"))) {
		if isBlankLine(line) {
			continue
		}
		lines++
		if bytes.ContainsRune(line, '\t') {
			linesWithTabs++
		}
	}
	if linesWithTabs > 0 && 2*linesWithTabs >= lines {
		t.addDoubt(t.Lines.NextLine, "this line has no separator, but other lines contain tabs; "+
			`set skiprows in the csv option to skip a title, or sep="," to read the file as one column`)
	}
}

// layout holds the properties detected from the start of a CSV file. It is cached for later reads of the file.
type layout struct {
	dialect
	headSize, tableOffset   int // the number of bytes examined, and the offset of the table within them
	textHeads, numericHeads int // how many numeric columns have text, or a number, in the first row
	quoteAll                bool
	firstRow                firstRowKind
	firstExtraLine          int // the results of findExtraHeaderLines
	numHeaderLines          int
	hasTokenGroups          bool   // the result of looksLikeTokenGroups
	wasReadAsText           bool   // whether v0.12.0 took the table for plain text
	doubt                   string // the result of formatDoubt, if the format was guessed
	separatorDoubt          string // the result of separatorDoubt, if the separator was guessed
	hasDecimalCommas        bool   // whether the file has tabs, and its first rows show decimal commas
}

// detectLayout detects the layout of the file that begins with head. It detects the quoting style too, unless known
// specifies it.
func (t *rowReader) detectLayout(head fileHead, isWholeFile bool, known quoting) *layout {
	if known == unknownQuotes && showsBackslashEscapes(head.text, t.separator, isWholeFile) {
		known = backslashQuotes
	}
	head.usesBackslash = known.usesBackslash()
	isSeparatorGuessed := t.separator == 0
	l := &layout{headSize: len(head.text), tableOffset: t.detectSeparator(head)}
	l.separator, l.tabsSeparate = t.separator, t.tabsSeparate
	if l.tableOffset > 0 {
		head = newHead(head.text[l.tableOffset:])
	}
	l.skipSpace = t.opts.skipSpace
	if !t.opts.isSet("skipinitialspace") {
		l.skipSpace, l.trimTrailingSpace = detectSpacing(head.text, l.separator)
	}
	l.quoting = known
	if known == unknownQuotes {
		l.quoting = detectQuoting(head, l.dialect, isWholeFile, t.csv.isNamedBySpark())
	}
	rows := head.rows(l.dialect)
	l.textHeads, l.numericHeads = rows.countNumericColumnHeads()
	if !t.opts.isSet("header") && !t.csv.set.firstRowsMatch {
		l.firstRow = rows.classifyFirstRow(t.csv.isNamedBySpark())
	}
	if !t.opts.isSet("header") && len(t.opts.skipLines) == 0 {
		l.firstExtraLine, l.numHeaderLines = rows.findExtraHeaderLines(head.text, &t.opts.notation)
	}
	l.hasTokenGroups = (l.separator == '\t' || l.separator == ' ') && l.textHeads == 0 && rows.looksLikeTokenGroups()
	l.wasReadAsText = !t.csv.set.hasExplicitFormat && text.Format.HasSuffix(t.File.Name) && l.separator != ' ' &&
		bytes.Contains(head.text[:min(len(head.text), 4096)], []byte{l.separator, ' '})
	l.hasDecimalCommas = l.separator == '\t' && !t.csv.set.trustsIndex && rows.showDecimalCommas()
	l.quoteAll = !slices.ContainsFunc(rows, func(r headRow) bool { return !r.allQuoted })
	if t.csv.isFormatGuessed() {
		l.doubt = l.formatDoubt(t.File.Name, head)
	}
	if isSeparatorGuessed {
		l.separatorDoubt = separatorDoubt(head, l.dialect)
	}
	return l
}

// detectSeparator detects t.separator unless it is already set. It returns the byte offset in head at which the table
// starts.
func (t *rowReader) detectSeparator(head fileHead) (at int) {
	given := t.separator != 0
	isCertain, hasExplicitStart := given, t.opts.isSet("header") || t.opts.isSet("skiprows") && len(t.opts.skipLines) == 0
	if !given {
		t.separator, isCertain = guessSeparator(head)
	}
	if !isCertain || t.separator == ' ' {
		if columns, at := findMatrix(head); columns > 0 {
			t.separator = ' '
			if hasExplicitStart && t.opts.header >= 0 {
				return 0
			}
			return at
		}
	}
	if !hasExplicitStart && !sparkFile().MatchString(t.File.Name) {
		t.separator, at = findTable(head, t.separator, isCertain)
	}
	if strings.HasSuffix(format.BareName(t.File.Name), ".tsv") {
		t.separator = cmp.Or(t.separator, '\t')
	}
	t.separator = cmp.Or(t.separator, ',')
	return at
}

// readHeader reads the first row and sets the column names. If the row is not a header, it generates names, and
// queues the row to be read as data.
func (t *rowReader) readHeader(ctx context.Context, notes note.Sink) error {
	text, err := t.nextRow(ctx, notes)
	if err != nil {
		return err
	}
	s := splitter{dialect: t.dialect}
	if t.opts.skipSpace || !t.opts.isSet("skipinitialspace") {
		s.skipSpace, s.trimTrailingSpace = true, true
	}
	if s.splitRow(text) != nil { // retry, treating a quote after a space as literal text
		s.dialect = t.dialect
	}
	err = s.splitRow(text)
	switch {
	case err != nil:
	case len(s.fields) > maxFields:
		err = fmt.Errorf("the file has more than %d columns; store wide rows as lists in Parquet, or as a .npy file", maxFields)
	case bytes.HasPrefix(text, []byte("PK\x03\x04")):
		err = errors.New("the file is a zip archive, possibly an Excel workbook; extract it, or save it as CSV")
	case bytes.IndexByte(text, 0) >= 0:
		err = optionErrorf("the file contains NUL bytes; " +
			"if it is a text file, specify its encoding in the csv option, such as encoding=utf-16le")
	case !utf8.Valid(text):
		err = errEncoding
	}
	if err != nil {
		return &format.RowError{File: t.File.Name, Row: 0, Err: fmt.Errorf("line %d: %w", t.Line, err)}
	}
	if err := format.CheckColumnMemory(len(s.fields), t.csv.set.mode); err != nil {
		return t.File.Err(err)
	}
	t.firstLine = string(bytes.Join(s.fields, newline))
	t.doubtTokenGroups()
	header := t.repeatsCardNames(s.fields) || t.isHeader(s.fields)
	t.hasNames = header && (hasHeaderText(s.fields) || t.opts.isSet("header"))
	if !header {
		t.pending = append(t.pending, savedText{bytes.Clone(text), t.Line})
	} else {
		t.doubtExtraHeaderLines()
		t.rememberHeader(text, s.fields)
	}
	written := make([]string, len(s.fields)) // the names in the file
	for i, field := range s.fields {
		t.isUnnamed = append(t.isUnnamed, len(field) == 0 && (header || i == len(s.fields)-1))
		if header {
			written[i] = string(field)
		}
	}
	t.names, t.indexLevels = colnames.Distinct(written), colnames.IndexLevels(written)
	if len(written) > 1 && written[0] == "Unnamed: 0" { // pandas has read such an index, and written it again
		t.indexLevels = 1
	}
	if err := t.noteChangedNames(notes, written); err != nil {
		return err
	}
	return t.applyCardNames()
}

// isHeader reports whether fields, the file's first row, contains column names. It adds a doubt in ambiguous cases.
func (t *rowReader) isHeader(fields [][]byte) bool {
	set, kind := t.csv.set, t.detected.firstRow
	switch {
	case t.opts.isSet("header"):
		return t.opts.header >= 0
	case set.isHeaderless:
		return false
	case !hasHeaderText(fields):
		if set.firstRowsDiffer || !areConsecutiveIntegers(fields) {
			return false
		}
		isPandasDefaultOrYear := string(fields[0]) == "0" || len(fields[0]) == 4
		if set.firstRowsMatch || isPandasDefaultOrYear || kind == numberedHeader {
			return true
		}
	case kind == namedHeader || kind == numberedHeader:
		return true
	case kind == dataRow || t.separator == doubleColon: // files in the style of MovieLens rarely have a header
		t.lacksHeader = true
		return false
	}
	advice := ""
	if t.csv.isFormatGuessed() {
		advice = "; if the file is not a table, " + textAdvice
	}
	if set.firstRowsDiffer {
		advice += "; if this file is a part that lacks the header of the other files, add that header instead"
	}
	t.addDoubt(t.Line, "the first row looks like a row of data, but may be the header; "+
		"set header=none in the csv option to read it as data, or header=0 to read it as column names%s", advice)
	return true
}

// open opens the file, and reads its header. It fails if the structure of the file is in doubt.
func (f *file) open(ctx context.Context, notes note.Sink) (*rowReader, error) {
	t, err := f.openUnchecked(ctx, notes)
	if err != nil {
		return nil, err
	}
	if err := t.checkStructure(notes); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// openUnchecked is like open, but ignores doubts. An empty file has no columns.
func (f *file) openUnchecked(ctx context.Context, notes note.Sink) (*rowReader, error) {
	l, err := text.OpenEncoded(ctx, f.File, f.set.opts.encoding)
	if err != nil {
		return nil, err
	}
	t := &rowReader{Lines: l, csv: f, opts: f.set.opts, splitter: splitter{keepEscapes: true}}
	if err = t.findHeader(ctx); err == nil {
		err = t.readHeader(ctx, notes)
	}
	if err != nil && err != io.EOF {
		return nil, errors.Join(err, l.Close())
	}
	return t, nil
}
