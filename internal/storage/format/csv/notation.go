package csv

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// The decimal mark is a period, unless a file has semicolons, or has tabs and shows decimal commas in its first rows. In
// those files, notation.decimal is 0, and both marks are accepted. A number such as 1.250 is then a fraction only if another
// number of the dataset shows that its mark is a decimal mark.

// listName matches the names of columns in which a value such as 8,20 is a list of two integers.
var listName = lazy.Regexp(`(?i)(^|[^a-z])(labels?|tags|ids|indices|classes|categories)$`)

// showDecimalCommas reports whether the rows contain numbers with decimal commas, and none with a decimal point. It
// returns false if the commas of any column may separate the items of lists.
func (rows headRows) showDecimalCommas() bool {
	containsComma := func(field []byte) bool { return bytes.IndexByte(field, ',') >= 0 }
	if !slices.ContainsFunc(rows, func(row headRow) bool { return slices.ContainsFunc(row.fields, containsComma) }) {
		return false
	}
	columns := make([]columnStats, len(rows[0].fields))
	for _, row := range rows[1:] {
		for i, field := range row.fields[:min(len(row.fields), len(columns))] {
			if columns[i].textCount == 0 {
				columns[i].add(new(notation), field, 1)
			}
		}
	}
	for i, name := range rows[0].fields {
		if columns[i].textCount == 0 && rows.mayHaveLists(i) {
			return false
		}
		if listName().Match(bytes.TrimSpace(name)) {
			columns[i] = columnStats{}
		}
	}
	return decimalMarks(columns) == hasComma
}

// mayHaveLists reports whether a column has values such as 3,1 and 3,10, which differ as lists, but not as numbers. A
// program writes either a fixed number of decimal places, or no trailing zeros other than that of 12,0.
func (rows headRows) mayHaveLists(column int) bool {
	widths, hasTrailingZero := map[int]bool{}, false
	for _, row := range rows[1:] {
		if column >= len(row.fields) || !isNumericField(row.fields[column]) || bytes.ContainsAny(row.fields[column], "eEiI") {
			continue // an exponent or infinity says nothing about the decimal places
		}
		_, fraction, _ := bytes.Cut(bytes.TrimSpace(row.fields[column]), []byte(","))
		widths[len(fraction)] = true
		hasTrailingZero = hasTrailingZero || len(fraction) > 1 && fraction[len(fraction)-1] == '0'
	}
	return hasTrailingZero && len(widths) > 1
}

// decimalMarks returns the marks that the numbers in columns show to be decimal marks.
func decimalMarks(columns []columnStats) (marks traits) {
	for _, c := range columns {
		if c.hasDefiniteFraction && c.traits.fieldType() == typeFloat {
			marks |= c.traits & hasDecimalMark
		}
	}
	return marks
}

// knownMarks returns the decimal marks of a file that has the given columns. If they show none, other files decide.
func (s *dataset) knownMarks(columns []columnStats) traits {
	if marks := decimalMarks(columns); marks != 0 {
		return marks
	}
	return s.decimalMarks
}

// surveyMarks returns the decimal marks that the start of the file shows.
func (f *file) surveyMarks(ctx context.Context, notes note.Sink) (traits, error) {
	t, err := f.open(ctx, notes)
	if err != nil {
		return 0, err
	}
	defer t.Close()
	columns, _, err := t.collectStats(ctx, notes, format.BlockBytes)
	return f.set.knownMarks(columns), err
}

// ambiguousColumns returns an error for each column without a declared type whose marks may all be thousands separators.
func (t *rowReader) ambiguousColumns(columns []columnStats) map[string]error {
	faults, marks := map[string]error{}, t.csv.set.knownMarks(columns)
	for i, c := range columns {
		_, isDeclared := t.csv.set.types[t.names[i]]
		mayBeGrouped := c.firstDecimal.line > 0 && !c.hasDefiniteFraction && c.traits&marks == 0
		if mayBeGrouped && !isDeclared && c.traits.fieldType() == typeFloat {
			faults[t.names[i]] = t.ambiguousMarkError(t.names[i], c.firstDecimal)
		}
	}
	return faults
}

// ambiguousMarkError returns the error for a number whose mark may be a decimal mark or a thousands separator.
func (t *rowReader) ambiguousMarkError(column string, number savedText) error {
	return t.cellError(column, number.line, "value %q may be a fraction, or an integer with a thousands separator; "+
		"set decimal=%q or thousands=%[2]q in the csv option", number.text, guessThousandsSeparator(number.text))
}

// cellError returns an error about a value in the given column and line.
func (t *rowReader) cellError(column string, line int, message string, args ...any) error {
	return optionErrorf("%s: line %d: column %q: %s", t.File.Name, line, column, fmt.Sprintf(message, args...))
}

// spelling returns the rules by which cells in this notation are coded.
func (n *notation) spelling() format.Spelling {
	if n.decimal == '.' {
		return format.PointCells
	}
	return format.CommaCells
}
