package csv

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// warningSet collects the warnings about one file. For each column, it keeps only the earliest warning of each kind.
type warningSet struct {
	mutex sync.Mutex
	first map[[2]string]warning // keyed by format string and column name
}

type warning struct {
	line       int
	kind, text string
}

// add records a warning for the given line, unless the same kind of warning exists for this column at the same or an
// earlier line. column is "" if the warning concerns the whole line.
func (n *warningSet) add(line int, column, format string, args ...any) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	key := [2]string{format, column}
	if old, ok := n.first[key]; ok && old.line <= line {
		return
	} else if n.first == nil {
		n.first = map[[2]string]warning{}
	}
	text := fmt.Sprintf(format, args...)
	if column != "" {
		text = fmt.Sprintf("column %q: %s", column, text)
	}
	n.first[key] = warning{line, format, text}
}

// maxSimilarWarnings limits the number of warnings of one kind, across all files and columns.
const maxSimilarWarnings = 5

// reportWarnings emits the warnings collected for a file, in line order. It suppresses those that exceed
// maxSimilarWarnings.
func (s *dataset) reportWarnings(notes note.Sink, file string, warnings *warningSet) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	byLine := func(a, b warning) int { return cmp.Or(a.line-b.line, cmp.Compare(a.text, b.text)) }
	for _, note := range slices.SortedFunc(maps.Values(warnings.first), byLine) {
		message, reported := fmt.Sprintf("%s: line %d: %s", file, note.line, note.text), s.reported[note.kind]
		switch {
		case slices.Contains(reported, message):
		case len(reported) < maxSimilarWarnings:
			s.reported[note.kind] = append(reported, message)
		default:
			message = "suppressing similar warnings for other CSV files or columns"
		}
		notes.Warn(message)
	}
}

// addEndOfFileWarnings records warnings about skipped empty rows. It is called after the last row has been read.
func (t *rowReader) addEndOfFileWarnings() {
	if t.opts.isSet("skip_blank_lines") {
		return
	}
	const advice = "set skip_blank_lines=true in the csv option to confirm, or skip_blank_lines=false to read the lines as nulls"
	if t.numEmptyRows > 0 {
		t.warnings.add(t.firstEmptyRowLine, "", "rows that contain only separators are skipped (%d found); "+advice, t.numEmptyRows)
	} else if len(t.names) == 1 && t.firstBlankLine > 0 {
		t.warnings.add(t.firstBlankLine, "", "blank lines are skipped; "+advice)
	}
}

// Patterns for numbers with spreadsheet formatting, such as thousands separators and currency symbols.
var (
	groupedNumber = lazy.Regexp(`^[-+]?[1-9]\d{0,2}(?:(?:(,)\d{2,3})*(,)\d{3}(?:\.\d+)?|` +
		`(?:(\.)\d{3})+(?:,\d+)?|(?:([ '’\x{a0}\x{202f}])\d{3})+(?:[.,]\d+)?)$`)
	formattedNumber = lazy.Regexp(`^(?:` + beforeDigits + `(?:` + digitGroups + `)` + afterDigits + `|` + zeroAmount + `)$`)
)

// The components of formattedNumber. The sign, currency and parentheses may come in any order: -$5, $-5, $ (5), 5- €.
const (
	currency     = `(?:[A-Z]{0,3}\p{Sc}|USD|EUR|GBP|JPY|CNY|RMB|CHF|INR|CAD|AUD|BRL|RUB|KRW|SEK|NOK|DKK|PLN|Rs\.?|kr\.?|zł|Kč|元|円)`
	beforeDigits = `(?:[-+−–(\p{Zs}]|` + currency + `){0,5}`
	digitGroups  = `(?:\p{Nd}+|\d{1,3}(?:[.,'’\p{Zs}]\d{3})+|\d{1,2}(?:,\d\d)+,\d{3})(?:[.,．]\p{Nd}+|[.,]-)?|[.,]\d+`
	afterDigits  = `(?:[-−–)%‰\p{Zs}]|` + currency + `){0,5}`
	zeroAmount   = currency + `\p{Zs}*[-–]|[-–]\p{Zs}*` + currency // zero in Excel's accounting format
)

// isFormattedNumber reports whether field is a number with spreadsheet formatting, such as "1,250", "$5" or "25%".
func isFormattedNumber(field []byte) bool {
	return guessThousandsSeparator(field) != "" || formattedNumber().Match(bytes.TrimSpace(field))
}

// guessThousandsSeparator returns the thousands separator that the number in field appears to use, or "" if there is
// none.
func guessThousandsSeparator(field []byte) string {
	m := groupedNumber().FindSubmatch(bytes.TrimSpace(field))
	if m == nil {
		return ""
	}
	return noBreakSpaces.Replace(string(bytes.Join(m[2:], nil)))
}

const plainDigitsAdvice = "write numbers as plain digits with an optional leading minus sign and no unit"

// addColumnWarnings records warnings about columns that look numeric but are read as text.
// firstLine is the line number of the first data row.
func (t *rowReader) addColumnWarnings(columns []columnStats, firstLine int) {
	for i, c := range columns {
		name, typ := t.names[i], c.traits.fieldType()
		if _, given := t.csv.set.types[name]; given {
			continue
		}
		const keep = ", or set the column type to string (Options.Types)"
		warnAboutText := func(format string, args ...any) {
			t.warnings.add(c.firstText.line, name, "value %.40q causes the column to be read as text; "+format+keep,
				append([]any{c.firstText.text}, args...)...)
		}
		switch {
		case typ != typeText || c.traits&hasBool != 0:
		case c.textCount == 0 && c.firstLarge.line > 0:
			t.warnings.add(c.firstLarge.line, name, "the column is read as text because no numeric type can represent both %s and "+
				"the other values exactly; set its type to string, or to float64 to round the values (Options.Types)", c.firstLarge.text)
		case c.textCount == 0:
			t.warnings.add(c.firstDecimal.line, name, "the column is read as text because its numbers contain both periods and "+
				"commas; set decimal and thousands in the csv option"+keep)
		case c.plainTextCount == 0 && guessThousandsSeparator(c.firstText.text) != "":
			warnAboutText("if the value contains a thousands separator, set thousands=%q in the csv option", guessThousandsSeparator(c.firstText.text))
		case c.plainTextCount == 0 && traitsOf(c.firstText.text)&hasComma != 0:
			warnAboutText(`if the value contains a decimal comma, set decimal="," in the csv option`)
		case c.plainTextCount == 0:
			warnAboutText(plainDigitsAdvice)
		case c.textCount == 1 && c.numberCount > 0 && c.firstText.line == firstLine:
			warnAboutText("if the line is a second header row or contains units, set skiprows=[%d] in the csv option", firstLine-1)
		case c.numberCount >= 10*c.textCount || c.numberCount > c.textCount && !c.hasDistinctTexts:
			warnAboutText("most values are numbers, so if this value marks missing data, add it to na_values in the csv option")
		case c.plainTextCount <= maxPlainTexts && c.textCount-c.plainTextCount > c.plainTextCount: // such as "free" among prices
			t.warnings.add(c.firstFormatted.line, name, "value %.40q causes the column to be read as text; "+plainDigitsAdvice+keep, c.firstFormatted.text)
		}
	}
}

// addInferenceWarnings copies the warnings from type inference to t. It also warns about columns that are read as
// text only because of values in other files.
func (f *file) addInferenceWarnings(t *rowReader, columns []columnType) {
	inferred := f.inferred.Load()
	if inferred == nil || len(inferred.types) != len(columns) {
		return
	}
	t.warnings.first = maps.Clone(inferred.warnings)
	if f.set.mode.Streamed { // in a stream, only unused columns are forced to text
		return
	}
	for i, typ := range inferred.types {
		_, given := f.set.types[t.names[i]]
		isForcedToText := columns[i].typ == typeText && typ != typeText && typ != typeNull
		if !given && isForcedToText {
			t.warnings.add(t.Line, t.names[i], "the column has type %s in this file, "+
				"but is read as text to preserve the values in other files; set its type explicitly with Options.Types",
				fieldTypeNames[typ])
		}
	}
}
