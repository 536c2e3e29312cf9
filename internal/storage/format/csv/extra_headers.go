package csv

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// This file finds the header rows after the first: units, further levels of column names, and repeated headers.

// unitText matches a common unit of measurement, or a short text in brackets.
var unitText = lazy.Regexp(`^(?:[(\[].{1,5}[)\]]|[%‰\p{Sc}]|°[CF]?|` + currency + `|(?:[kcmµμnMG]?(?:m|g|s|[lL]|Pa|Wh?|Hz|V)|` +
	`min|sec|h|deg[CF]?|ppm|ppb|bar|mol|rpm|dB|ft|lbs?|mph)[23²³]?(?:/\S+)?)$`)

// maxExtraHeaderRows limits the number of rows below the header that may be part of it.
const maxExtraHeaderRows = 3

// findExtraHeaderLines looks for rows below the header that contain units or further levels of column names. text is
// the text of rows. The header, with those rows, takes up the lines before end, and those rows begin at first. Lines
// are counted from 0. end is 0 if there are no such rows.
func (rows headRows) findExtraHeaderLines(text []byte, n *notation) (first, end int) {
	for k := 1; k <= maxExtraHeaderRows && k+1 < len(rows) && len(rows[k].fields) == len(rows[0].fields); k++ {
		hasPandasLevels := rows.hasEmptyCorner(k) || rows.hasRepeatedNames() && rows.namesIndex(k+1)
		if !hasPandasLevels && !rows.describesNumbers(k, n) {
			continue
		}
		if hasPandasLevels && rows.namesIndex(k+1) || rows.hasRowLabels(k) {
			k++
		}
		return bytes.Count(text[:rows[1].offset], newline), bytes.Count(text[:rows[k+1].offset], newline)
	}
	return 0, 0
}

// hasEmptyCorner reports whether the first field is empty in the rows up to k, and in no later row. That is how pandas
// writes several levels of column names beside an index.
func (rows headRows) hasEmptyCorner(k int) bool {
	lacksIndex := func(row headRow) bool { return len(row.fields[0]) == 0 }
	isInCorner := func(row headRow) bool { return lacksIndex(row) && row.width == rows[0].width }
	if slices.ContainsFunc(rows[:k+1], func(row headRow) bool { return !isInCorner(row) }) || slices.ContainsFunc(rows[k+1:], lacksIndex) {
		return false
	}
	// Otherwise the row may be data whose index is null.
	return rows.hasRepeatedNames() || rows.namesIndex(k+1) || !slices.ContainsFunc(rows[k].fields, isNumericField)
}

// hasRepeatedNames reports whether two columns have the same name, as the upper levels of a header often do.
func (rows headRows) hasRepeatedNames() bool {
	seen := map[string]bool{}
	for _, name := range rows[0].fields {
		if len(name) > 0 && seen[string(name)] {
			return true
		}
		seen[string(name)] = true
	}
	return false
}

// namesIndex reports whether row k is the one in which pandas names the index, below several levels of column names.
// That row is empty in all other columns, unlike the rows after it.
func (rows headRows) namesIndex(k int) bool {
	if k+1 >= len(rows) {
		return false
	}
	names := rows[k].fields[:rows[k].width]
	isValue := func(field []byte) bool { return !isTextField(field) || digitSignature(string(field)) != "" }
	isShort := func(row headRow) bool { return row.width <= len(names) }
	return !slices.ContainsFunc(names, isValue) && !slices.ContainsFunc(rows[k+1:min(len(rows), k+4)], isShort)
}

// hasRowLabels reports whether the first column labels the header's rows up to k, and then names the index, as in the
// rows "Price", "Ticker" and "Date" that yfinance writes.
func (rows headRows) hasRowLabels(k int) bool {
	return isTextField(rows[k].fields[0]) && rows.namesIndex(k+1)
}

// describesNumbers reports whether the rows from 1 to k have no numbers, and row k has text in columns that otherwise
// have only numbers. Words such as "absent" may stand for missing values, so one word needs further evidence.
func (rows headRows) describesNumbers(k int, n *notation) bool {
	if slices.ContainsFunc(rows[1:k+1], func(row headRow) bool { return slices.ContainsFunc(row.fields, isNumericField) }) {
		return false
	}
	below := rows[k+1:]
	words, hasUnit, hasLongColumn, differsElsewhere := map[string]bool{}, false, false, false
	numWords, numOthers := 0, 0
	for i, field := range rows[k].fields[:rows[0].width] {
		field = bytes.TrimSpace(field)
		numbers := below.countNumbers(i, n)
		if i == 0 && (numbers == 0 || len(field) == 0) {
			differsElsewhere = below.differInFirstColumn(field)
		}
		if numbers == 0 {
			numOthers++
			continue
		}
		meansNoUnit := string(field) == "-" && differsElsewhere
		isNull := nullPlaceholder().Match(field) && !meansNoUnit || n.isNull(field)
		if !isTextField(field) || isNull || isFormattedNumber(field) || bytes.ContainsAny(field[:1], "0123456789<>") {
			continue
		}
		words[string(field)], numWords = true, numWords+1
		hasUnit, hasLongColumn = hasUnit || unitText().Match(field), hasLongColumn || numbers > 1
	}
	if numWords == 0 {
		return false
	}
	mayBeSize := numWords == 1 && (words["s"] || words["m"] || words["l"] || words["L"])
	if hasUnit && !mayBeSize {
		return true
	}
	isAllWords := numOthers == 0 && numWords > 1
	return hasLongColumn && (len(words) > 1 || isAllWords || differsElsewhere || rows.hasRowLabels(k) || rows.hasRepeatedNames())
}

// differInFirstColumn reports whether every row starts with a value, and field is empty, or a word above dates or IDs.
func (rows headRows) differInFirstColumn(field []byte) bool {
	isLikeField := func(row headRow) bool {
		hasDigits := digitSignature(string(row.fields[0])) != ""
		return len(row.fields[0]) == 0 || len(field) > 0 && !hasDigits
	}
	return !bytes.ContainsAny(field, "0123456789") && !slices.ContainsFunc(rows, isLikeField)
}

// doubtExtraHeaderLines adds a doubt if the header is followed by units or further column names.
func (t *rowReader) doubtExtraHeaderLines() {
	var lines []string
	for line := range t.tableLine - 1 { // a list in skiprows must include the title
		lines = append(lines, strconv.Itoa(line))
	}
	for line := t.detected.firstExtraLine; line < t.detected.numHeaderLines; line++ {
		lines = append(lines, strconv.Itoa(t.tableLine-1+line))
	}
	if t.detected.numHeaderLines > 0 {
		t.addDoubt(t.tableLine+t.detected.firstExtraLine, "the row looks like units or a further row of the header; "+
			"set skiprows=[%s] in the csv option to keep only the first row of the header, or header=0 to read the others as data",
			strings.Join(lines, ","))
	}
}

// repeatedHeaders recognizes the header when it occurs again, as it does in files that were concatenated or appended to.
type repeatedHeaders struct {
	headerText []byte // the header without its line break, or nil if an equal row is data
	hasSkipped bool
}

// rememberHeader makes repeatsHeader recognize row, the header, unless an equal row of data is plausible.
func (t *rowReader) rememberHeader(row []byte, fields [][]byte) {
	hasNames := slices.ContainsFunc(fields, isTextField) || len(fields[0]) == 0
	mayBeData := t.textHeads == 0 && (len(fields) == 1 || t.opts.isSet("header") || t.csv.set.trustsIndex)
	if text := bytes.TrimRight(row, "\r\n"); hasNames && !mayBeData && len(text) > 0 {
		t.headerText = bytes.Clone(text)
	}
}

const byteOrderMark = "\ufeff"

// repeatsHeader reports whether row, which is not empty, equals the header. It is called for every row.
func (r *repeatedHeaders) repeatsHeader(row []byte) bool {
	return len(r.headerText) > 0 && (row[0] == r.headerText[0] || row[0] == byteOrderMark[0]) && r.equalsHeader(row)
}

func (r *repeatedHeaders) equalsHeader(row []byte) bool {
	rest, ok := bytes.CutPrefix(bytes.TrimPrefix(row, []byte(byteOrderMark)), r.headerText)
	return ok && len(bytes.TrimLeft(rest, "\r\n")) == 0
}

// skipRepeatedHeader is called for a row that equals the header. It fails if that row may be data, because no column
// is numeric.
func (t *rowReader) skipRepeatedHeader(notes note.Sink) error {
	if t.textHeads == 0 {
		return t.doubtf(t.Line, "the row repeats the header; remove the repeated headers from the file, "+
			"or set header=0 in the csv option to read them as data")
	}
	if t.hasSkipped {
		return nil
	}
	t.hasSkipped = true
	return t.noteCorrection(notes, correction.CSVRepeatedHeader)
}
