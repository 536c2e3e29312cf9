package csv

import (
	"bytes"
	"slices"
	"strconv"
)

// separators are those that are detected. Commas are the most likely to be part of the text, so
// they come last.
const separators = "\t|;,"

// with returns the number of rows that have n fields.
func (rows headRows) with(n int) (count int) {
	for _, row := range rows {
		if len(row.fields) == n {
			count++
		}
	}
	return count
}

// separatorOf returns the separator that gives the most lines as many fields as the
// first one, and reports whether these are all. It returns 0 if the first line has one field.
func separatorOf(head fileHead) (best byte, all bool) {
	most := 0
	for _, separator := range []byte(separators) {
		if bytes.IndexByte(head.text, separator) < 0 {
			continue
		}
		rows := head.rows(dialect{separator: separator})
		if len(rows) == 0 || len(rows[0].fields) == 1 {
			continue
		}
		if same := rows.with(len(rows[0].fields)); same > most {
			best = separator
			most = same
			all = same == len(rows) && same > 1
		}
	}
	return best, all
}

// findTable returns the separator and the offset of a table that may be below a title. first
// is the separator of the first line. If sure is true, no other is tried.
func findTable(head fileHead, first byte, sure bool) (separator byte, at int) {
	separator, most := first, 0
	for i, c := range append([]byte{first}, separators...) {
		if c == 0 || i > 0 && (sure || c == first) {
			continue
		}
		rows := head.rows(dialect{separator: c, skipSpace: true})
		k := rows.start(c)
		if k == 0 && c == first && rows[:min(2, len(rows))].with(len(rows[0].fields)) == 2 {
			break
		} else if k <= 0 {
			continue
		}
		if same := rows[k:].with(len(rows[k].fields)); same > most && 2*same > len(rows)-k {
			separator = c
			at = rows[k].at
			most = same
		}
	}
	return separator, at
}

// isRemark reports whether a row looks like "# a comment" or "Source:,name".
func (r headRow) isRemark() bool {
	return bytes.HasPrefix(r.fields[0], []byte("#")) || bytes.HasSuffix(r.fields[0], []byte(":"))
}

// shape returns the usual number of fields in the last rows, and how many of them are in use.
func (rows headRows) shape() (n, width int) {
	last := rows[max(0, len(rows)-5):]
	for _, row := range last {
		if len(row.fields) > 1 && last.with(len(row.fields)) >= last.with(n) {
			n = len(row.fields)
		}
	}
	for _, row := range rows {
		if len(row.fields) == n {
			width = max(width, row.width)
		}
	}
	return n, width
}

// start returns the index of the first row of the table, or -1 if that is unclear. Titles and
// metadata are narrower than the table, and a header follows them.
func (rows headRows) start(separator byte) int {
	n, width := rows.shape()
	if k := rows.belowPairs(); k > 0 {
		return k
	}
	remarks, titles := true, true // whether all rows so far are such
	for k, row := range rows {
		sparse := row.width < width && row.filled <= max(2, width/2)
		if len(row.fields) != n || sparse || row.isRemark() && rows[k+1:].hasHeaderBelowRemarks() {
			remarks, titles = remarks && row.isRemark() && len(row.fields) != n, titles && row.filled == 1
			continue
		}
		if k == 0 || remarks && (len(rows) > k+1 || slices.ContainsFunc(row.fields, isNumeral)) {
			return k
		}
		words, numbers := rows[k:].aboveNumbers()
		plain := titles && (width > 2 && (separator == ',' || separator == '\t') || len(rows[0].fields) == n) && !rows[k:].repeatFirst()
		if len(rows) > k+1 && areNames(row.fields[:row.width]) && (words+numbers > 0 || row.gap || plain) {
			return k
		}
		break
	}
	return -1
}

// belowPairs returns the index of the header in a table of two columns that is below pairs such as
// "Station,Oslo" and an empty row, or 0. Such a table begins its rows with a number or a date.
func (rows headRows) belowPairs() int {
	numbered := func(r headRow) bool { return len(r.fields[0]) > 0 && r.fields[0][0]-'0' <= 9 }
	k := slices.IndexFunc(rows, numbered) - 1
	if k < 1 || !rows[k].gap || rows[k:].with(2) < len(rows)-k || slices.ContainsFunc(rows[k+1:], func(r headRow) bool { return r.gap || !numbered(r) }) {
		return 0
	}
	if words, _ := rows[k:].aboveNumbers(); words == 0 || !areNames(rows[k].fields) {
		return 0
	}
	return k
}

// repeatFirst reports whether a value of the first row comes again in its column, as data does.
func (rows headRows) repeatFirst() bool {
	for _, row := range rows[1:] {
		if slices.EqualFunc(row.fields, rows[0].fields, bytes.Equal) { // a header may be on each page
			continue
		}
		for i, field := range row.fields[:min(len(row.fields), rows[0].width)] {
			if len(field) > 0 && bytes.Equal(field, rows[0].fields[i]) {
				return true
			}
		}
	}
	return false
}

func (rows headRows) hasHeaderBelowRemarks() bool {
	k := slices.IndexFunc(rows, func(r headRow) bool { return !r.isRemark() })
	if k < 0 {
		return false
	}
	words, numbers := rows[k:].aboveNumbers()
	return words > 0 && numbers == 0
}

// aboveNumbers counts the words and the numbers of the first row that are above numbers.
func (rows headRows) aboveNumbers() (words, numbers int) {
	if len(rows) == 0 {
		return 0, 0
	}
	for i, field := range rows[0].fields {
		votes := 0
		for _, row := range rows[1:min(len(rows), 20)] {
			if len(row.fields) != len(rows[0].fields) {
				continue
			}
			if t := factsOf(row.fields[i]); t == hasWord {
				votes--
			} else if t != 0 {
				votes++
			}
		}
		if votes > 0 && isWord(field) {
			words++
		} else if votes > 0 && isNumeral(field) {
			numbers++
		}
	}
	return words, numbers
}

// areNames reports whether fields are words, or words and several numbers that count up.
func areNames(fields [][]byte) bool {
	numbers := slices.DeleteFunc(slices.Clone(fields), func(field []byte) bool { return factsOf(field)&^hasWord == 0 })
	return slices.ContainsFunc(fields, isWord) && (len(numbers) == 0 || len(numbers) > 1 && countUp(numbers))
}

// hasText reports whether a first line has a word, no number, or the unnamed index of pandas.
func hasText(fields [][]byte) bool {
	return len(fields[0]) == 0 || slices.ContainsFunc(fields, isWord) ||
		!slices.ContainsFunc(fields, isNumeral) && string(fields[0]) != "nan"
}

// countUp reports whether fields are like 0,1,2 of pandas, or 2019,2020.
func countUp(fields [][]byte) bool {
	if len(fields) > 2 && len(fields[len(fields)-1]) == 0 {
		fields = fields[:len(fields)-1]
	}
	last := -1
	for i, text := range fields {
		n, err := strconv.Atoi(string(text))
		if err != nil || n != last+1 && (i > 0 || len(fields) == 1) {
			return false
		}
		last = n
	}
	return true
}

// findMatrix finds numbers between spaces below any comments, as numpy.savetxt writes them. It
// returns the number of columns, or 0, and the offset of their names or else of the first row.
func findMatrix(head fileHead) (columns, at int) {
	rows := head.rows(dialect{separator: ' ', quoting: bareQuotes})
	k := slices.IndexFunc(rows, func(r headRow) bool { return string(r.fields[0]) != "#" })
	if k < 0 {
		return 0, 0
	}
	columns, points := len(rows[k].fields), notation{decimal: '.'}
	for _, row := range rows[k:] {
		for _, field := range row.fields {
			if t, _, _ := points.parse(field); t&(hasWord|hasBool) != 0 || len(row.fields) != columns {
				return 0, 0
			}
		}
	}
	switch {
	case columns == 1 && !bytes.ContainsRune(head.text[rows[k].at:], 'e'): // an ordinary CSV file
		return 0, 0
	case k > 0 && len(rows[k-1].fields) == columns+1:
		return columns, rows[k-1].at + bytes.IndexByte(head.text[rows[k-1].at:], '#') + 1
	}
	return columns, rows[k].at
}

// spacing reports whether a space follows each separator, in the header or in rows with numbers,
// and whether one also precedes each separator.
func spacing(head []byte, separator byte) (after, before bool) {
	spaced := func(text []byte) bool {
		n := bytes.Count(text, []byte{separator, ' '})
		for _, next := range []byte{'"', '\r', '\n'} {
			if n > 0 {
				n += bytes.Count(text, []byte{separator, next})
			}
		}
		return n > 0 && n == bytes.Count(text, []byte{separator})
	}
	first, rest, _ := bytes.Cut(bytes.TrimLeft(head, "\r\n"), newline)
	s := splitter{dialect: dialect{separator: separator}, raw: true}
	indented := func(field []byte) bool { return bytes.HasPrefix(field, []byte(" ")) }
	if first = ended(first); spaced(first) && s.split(first) > 0 && slices.ContainsFunc(s.fields[1:], indented) {
		return true, bytes.Contains(first, []byte{' ', separator})
	}
	number := func(field []byte) bool { return indented(field) && isNumeral(field) }
	return spaced(rest) && s.split(rest) > 0 && slices.ContainsFunc(s.fields[1:], number), false
}

// detectQuoting returns the quoting that most rows show. whole says that head is all of the file.
func detectQuoting(head fileHead, d dialect, whole bool) quoting {
	if bytes.IndexByte(head.text, '"') < 0 {
		return unknownQuotes
	}
	rows := head.rows(d)
	if len(rows) == 0 {
		return unknownQuotes
	}
	s, votes := splitter{dialect: d, raw: true}, make([]int, bareQuotes+1)
	for rest := head.text; len(rest) > 0; {
		n := s.split(rest)
		if n < 0 {
			if whole {
				votes[s.quotingOf(rest, false, len(rows[0].fields))]++
			}
			break
		}
		votes[s.quotingOf(rest[:n], true, len(rows[0].fields))]++
		rest = rest[n:]
	}
	votes[unknownQuotes] = 0
	return quoting(slices.Index(votes, slices.Max(votes)))
}
