package csv

import (
	"math"
	"slices"
)

// minLongSeries is the number of values from which a row of data is unlikely to be sorted by chance.
const minLongSeries = 6

// numbersAreNames reports whether the numbers in first, the first row of a file, name their columns, as years,
// wavelengths or quantiles do. Such numbers are sorted, and differ from the rows below. hasNames says whether another
// field of the row is a typical column name.
func numbersAreNames(first [][]byte, below [][][]byte, hasNames bool) bool {
	var columns []int
	for i, field := range first {
		if isNumericField(field) {
			columns = append(columns, i)
		}
	}
	names := numbersIn(first, columns)
	if len(names) == 0 || !isStrictlySorted(names) {
		return false
	}
	var numSortedRows, numYearRows, numMisfits int
	for _, row := range below {
		values := numbersIn(row, columns)
		if len(values) == len(names) && isStrictlySorted(values) {
			numSortedRows++
		}
		if slices.ContainsFunc(values, isYear) {
			numYearRows++
		}
	}
	for k, column := range columns {
		if !fitsColumn(names[k], below, column) {
			numMisfits++
		}
	}
	areYears := !slices.ContainsFunc(names, func(name float64) bool { return !isYear(name) })
	switch {
	case hasNames:
		return true
	case areYears && len(names) == 1:
		return numMisfits == 1
	case areYears:
		return 2*numYearRows <= len(below)
	case len(names) >= minLongSeries && 2*numSortedRows < len(below):
		return true
	}
	return len(names) > 1 && 2*numMisfits > len(names)
}

// numbersIn returns the numbers among the given columns of row.
func numbersIn(row [][]byte, columns []int) (numbers []float64) {
	for _, i := range columns {
		if t, _, value := new(notation).parse(row[i]); t&hasNumber != 0 {
			numbers = append(numbers, value)
		}
	}
	return numbers
}

// isStrictlySorted reports whether values only rise or only fall.
func isStrictlySorted(values []float64) bool {
	rises, falls := true, true
	for i := 1; i < len(values); i++ {
		rises, falls = rises && values[i] > values[i-1], falls && values[i] < values[i-1]
	}
	return rises || falls
}

func isYear(value float64) bool { return value >= 1800 && value <= 2200 && value == math.Trunc(value) }

// fitsColumn reports whether value could belong to the given column of rows. It errs on the side of true.
func fitsColumn(value float64, rows [][][]byte, column int) bool {
	low, high := math.Inf(1), math.Inf(-1)
	var numbers, fractions, texts int
	for _, row := range rows {
		t, _, other := new(notation).parse(row[column])
		if t == hasText {
			texts++
		} else if t&hasNumber != 0 {
			numbers, low, high = numbers+1, min(low, other), max(high, other)
			if other != math.Trunc(other) {
				fractions++
			}
		}
	}
	if numbers < 2 {
		return texts < 2
	}
	if isWhole := value == math.Trunc(value); isWhole && fractions == numbers && numbers >= 10 {
		return false
	}
	const margin = 4
	reach := float64(margin * (high - low))
	isNear := value >= low-reach && value <= high+reach
	hasSimilarSize := math.Abs(value) <= margin*max(-low, high) && math.Abs(value)*margin >= min(math.Abs(low), math.Abs(high))
	return isNear || hasSimilarSize
}
