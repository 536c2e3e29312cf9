package csv

import (
	"bytes"
	"context"
	"io"
	"math"
	"strconv"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// totalRow matches a row that starts with "Total" or an equivalent in another language. "All" is the label of pandas.
var totalRow = lazy.Regexp(`(?i)^[\s",;|]*((grand |sub)?total(s|e|es|t| \pL+)?|totaal|all|overall|` +
	`sum|summe|summa|suma|gesamt(summe|ergebnis)?|insgesamt|итого|всего|合计|总计|合計)[ :"]*[,;|\t].*\d`)

// checkTotal is called after the last row. It returns an error if that row is labeled as a total, and contains the sums
// of the rows above. It then reads the file again, so that other files pay nothing for the sums.
func (t *rowReader) checkTotal(ctx context.Context, notes note.Sink) error {
	if !t.isChecked || t.opts.isSet("skipfooter") || t.csv.set.trustsIndex {
		return nil
	}
	label := totalRow().FindSubmatch(t.lastRow.text)
	if label == nil {
		return nil
	}
	again, err := t.csv.openUnchecked(ctx, notes)
	if err != nil {
		return err
	}
	defer again.Close()
	if isTotal, err := again.endsWithSums(ctx, notes, t.lastRow.line); err != nil || !isTotal {
		return err
	}
	return t.doubtf(t.lastRow.line, "the last row starts with %q, and is the total of the rows above; "+
		"set skipfooter=1 in the csv option to skip it, or skipfooter=0 to keep it", label[1])
}

// endsWithSums reads all rows, and reports whether the one on lastLine contains their sums. Subtotals are left out.
func (t *rowReader) endsWithSums(ctx context.Context, notes note.Sink, lastLine int) (bool, error) {
	sums := make([]columnSum, len(t.names))
	s := splitter{dialect: t.dialect, keepEscapes: true}
	for {
		row, err := t.next(ctx, notes)
		if err == io.EOF {
			return false, nil
		} else if err != nil {
			return false, err
		}
		switch {
		case s.splitRow(row) != nil || len(s.fields) != len(sums):
		case t.Line == lastLine:
			return areSums(s.fields, sums), nil
		case !totalRow().Match(row):
			for i, field := range s.fields {
				sums[i].add(field)
			}
		}
	}
}

// areSums reports whether fields are the totals of their columns. Some may be averages or shares instead.
func areSums(fields [][]byte, sums []columnSum) bool {
	hasMatch, hasMismatch := false, false
	for i, field := range fields {
		if !isAmount(field) || sums[i].count == 0 {
			continue
		}
		// A single equal value, or the ranks 1, 2 and 3, prove little.
		mayBeChance := sums[i].count == 1 || sums[i].count == 2 && sums[i].byMark[0] == 3
		isMatch := sums[i].equals(field)
		if isMatch && !mayBeChance {
			return true
		}
		hasMatch, hasMismatch = hasMatch || isMatch, hasMismatch || !isMatch
	}
	return hasMatch && !hasMismatch
}

// amountMarks lists the ways in which columnSum reads a number, since spreadsheets may also group its digits.
const amountMarks = ".,"

// columnSum adds up the amounts in a column.
type columnSum struct {
	count  int // the number of amounts other than zero
	byMark [len(amountMarks)]float64
}

func (c *columnSum) add(field []byte) {
	if !isAmount(field) || !bytes.ContainsAny(field, "123456789") {
		return
	}
	c.count++
	for i := range c.byMark {
		value, _ := parseAmount(field, amountMarks[i])
		c.byMark[i] += value
	}
}

// equals reports whether field is the sum, allowing for amounts that were rounded after they had been added.
func (c *columnSum) equals(field []byte) bool {
	for i, sum := range c.byMark {
		total, decimals := parseAmount(field, amountMarks[i])
		tolerance := float64(1e-9 * math.Abs(sum))
		if decimals > 0 {
			tolerance += min(float64(c.count+1)*math.Pow10(-decimals)/2, 2e-3*math.Abs(sum))
		}
		if total != 0 && math.Abs(total-sum) <= tolerance {
			return true
		}
	}
	return false
}

func isAmount(field []byte) bool {
	return isNumericField(field) || bytes.ContainsAny(field, "0123456789") && isFormattedNumber(field)
}

// parseAmount returns the value of a number that may have a currency and thousands separators, and its number of
// decimal places. Parentheses make it negative.
func parseAmount(field []byte, mark byte) (value float64, decimals int) {
	var digits []byte
	for _, c := range field {
		if c-'0' <= 9 {
			digits = append(digits, c)
		} else if c == mark {
			digits = append(digits, '.')
		}
	}
	if t, _, exact := (&notation{decimal: mark}).parse(field); t&hasNumber != 0 {
		value = exact
	} else if value, _ = strconv.ParseFloat(string(digits), 64); bytes.ContainsAny(field, "-−(") { // 0 if it is invalid
		value = -value
	}
	_, fraction, _ := bytes.Cut(digits, []byte("."))
	return value, len(fraction)
}
