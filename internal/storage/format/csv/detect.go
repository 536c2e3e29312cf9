package csv

import (
	"bytes"
	"slices"
	"strconv"
)

// separators lists the candidates for separator detection, in order of preference. The comma comes last, because it
// is the most likely to occur in ordinary text.
const separators = "\t|;,"

// countWithFields returns the number of rows that have exactly n fields.
func (rows headRows) countWithFields(n int) (count int) {
	for _, row := range rows {
		if len(row.fields) == n {
			count++
		}
	}
	return count
}

// guessSeparator returns the separator for which the most rows have the same field count as the first row, or 0 if no
// candidate splits the first row. allMatch reports whether there are several rows and all of them have that field
// count.
func guessSeparator(head fileHead) (best byte, allMatch bool) {
	bestCount := 0
	for _, separator := range []byte(separators) {
		if bytes.IndexByte(head.text, separator) < 0 {
			continue
		}
		rows := head.rows(dialect{separator: separator})
		if len(rows) == 0 || len(rows[0].fields) == 1 {
			continue
		}
		if same := rows.countWithFields(len(rows[0].fields)); same > bestCount {
			best = separator
			bestCount = same
			allMatch = same == len(rows) && same > 1
		}
	}
	if rows := head.rowsWithDoubleColons(); rows != nil && !(allMatch && head.rows(dialect{separator: best}).hasNumericColumn()) {
		return doubleColon, rows.countWithFields(len(rows[0].fields)) == len(rows)
	}
	return best, allMatch
}

// rowsWithDoubleColons returns the rows of h if "::" divides them into a table, and nil otherwise. It requires a
// numeric column, because "::" also occurs in qualified names and IPv6 addresses.
func (h fileHead) rowsWithDoubleColons() headRows {
	firstLine, _, _ := bytes.Cut(bytes.TrimSpace(h.text), newline)
	if !bytes.Contains(firstLine, []byte(separatorText(doubleColon))) {
		return nil
	}
	rows := h.rows(dialect{separator: doubleColon})
	if rows.isRectangular() && (rows.hasNamesAboveNumbers() || rows.hasNumbersAmongSeveralColumns()) {
		return rows
	}
	return nil
}

// hasNumericColumn reports whether some column has only numbers and nulls below the first row.
func (rows headRows) hasNumericColumn() bool {
	for i := range rows[0].fields {
		if rows[1:].countNumbers(i, new(notation)) > 0 {
			return true
		}
	}
	return false
}

// countNumbers returns the number of numbers in the given column, or 0 if the column also contains text.
func (rows headRows) countNumbers(column int, n *notation) (count int) {
	for _, row := range rows {
		if column >= len(row.fields) {
			continue
		}
		if t, _, _ := n.parse(row.fields[column]); t == hasText {
			return 0
		} else if t&hasNumber != 0 {
			count++
		}
	}
	return count
}

// findTable looks for a table below title or metadata lines, and returns its separator and byte offset. It tries the
// separator guess first, and then the other candidates unless isCertain is set. If there are no lines to skip, it
// returns guess and 0.
func findTable(head fileHead, guess byte, isCertain bool) (separator byte, offset int) {
	separator, bestCount := guess, 0
	for i, c := range append([]byte{guess}, separators...) {
		isRedundant := i > 0 && (isCertain || c == guess)
		if c == 0 || isRedundant {
			continue
		}
		rows := head.rows(dialect{separator: c, skipSpace: true})
		k := rows.findTableStart(c)
		if k == 0 && c == guess && rows[:min(2, len(rows))].countWithFields(len(rows[0].fields)) == 2 {
			break
		} else if k <= 0 {
			continue
		}
		if same := rows[k:].countWithFields(len(rows[k].fields)); same > bestCount && 2*same > len(rows)-k {
			separator = c
			offset = rows[k].offset
			bestCount = same
		}
	}
	return separator, offset
}

// isComment reports whether the row looks like a comment or metadata, such as "# a comment" or "Source:,name".
func (r headRow) isComment() bool {
	return bytes.HasPrefix(r.fields[0], []byte("#")) || bytes.HasSuffix(r.fields[0], []byte(":"))
}

// tableWidth estimates the width of the table. n is the most common field count above 1 in the last five rows, and
// width is that count without trailing columns that are always blank.
func (rows headRows) tableWidth() (n, width int) {
	last := rows[max(0, len(rows)-5):]
	for _, row := range last {
		if len(row.fields) > 1 && last.countWithFields(len(row.fields)) >= last.countWithFields(n) {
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

// findTableStart returns the index of the table's first row, or -1 if it is ambiguous. It assumes that title and
// metadata rows are narrower than the table, and are followed by a header.
func (rows headRows) findTableStart(separator byte) int {
	n, width := rows.tableWidth()
	if k := rows.findHeaderAfterKeyValues(); k > 0 {
		return k
	}
	allComments, allTitles := true, true // whether all rows so far are comments, or titles, respectively
	for k, row := range rows {
		sparse := row.width < width && row.numNonBlank <= max(2, width/2)
		fitsTable := len(row.fields) == n && !sparse
		if !fitsTable || row.isComment() && rows[k+1:].hasHeaderAfterComments() {
			allComments, allTitles = allComments && row.isComment() && len(row.fields) != n, allTitles && row.numNonBlank == 1
			continue
		}
		if k == 0 {
			return 0
		}
		hasMoreRows := len(rows) > k+1
		if allComments && (hasMoreRows || slices.ContainsFunc(row.fields, isNumericField)) {
			return k
		}
		words, numbers := rows[k:].countNumericColumnHeads()
		isClearlyTabular := width > 2 && (separator == ',' || separator == '\t')
		followsTitles := allTitles && (isClearlyTabular || len(rows[0].fields) == n)
		isHeaderAfterTitles := followsTitles && !rows[k:].firstRowValueRecurs()
		hasHeaderEvidence := words+numbers > 0 || row.followsEmptyRow || isHeaderAfterTitles
		if hasMoreRows && looksLikeColumnNames(row.fields[:row.width]) && hasHeaderEvidence {
			return k
		}
		break
	}
	return -1
}

// findHeaderAfterKeyValues detects a two-column table that follows key-value metadata, such as "Station,Oslo", and an
// empty row. The table's data rows must start with a number or a date. It returns the index of the header row, or 0
// if there is no such table.
func (rows headRows) findHeaderAfterKeyValues() int {
	startsWithDigit := func(r headRow) bool { return len(r.fields[0]) > 0 && r.fields[0][0]-'0' <= 9 }
	k := slices.IndexFunc(rows, startsWithDigit) - 1
	if k < 1 || !rows[k].followsEmptyRow {
		return 0
	}
	hasTwoColumns := rows[k:].countWithFields(2) >= len(rows)-k
	breaksTable := func(r headRow) bool { return r.followsEmptyRow || !startsWithDigit(r) }
	if !hasTwoColumns || slices.ContainsFunc(rows[k+1:], breaksTable) {
		return 0
	}
	if words, _ := rows[k:].countNumericColumnHeads(); words == 0 || !looksLikeColumnNames(rows[k].fields) {
		return 0
	}
	return k
}

// firstRowValueRecurs reports whether any value in the first row occurs again in the same column, which suggests that
// the row is data rather than a header.
func (rows headRows) firstRowValueRecurs() bool {
	for _, row := range rows[1:] {
		if slices.EqualFunc(row.fields, rows[0].fields, bytes.Equal) { // the header may be repeated on each page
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

func (rows headRows) hasHeaderAfterComments() bool {
	k := slices.IndexFunc(rows, func(r headRow) bool { return !r.isComment() })
	if k < 0 {
		return false
	}
	words, numbers := rows[k:].countNumericColumnHeads()
	return words > 0 && numbers == 0
}

// countNumericColumnHeads examines the columns that are mostly numeric below the first row. It returns how many of
// them have text in the first row, which suggests a header, and how many have a number there.
func (rows headRows) countNumericColumnHeads() (words, numbers int) {
	if len(rows) == 0 {
		return 0, 0
	}
	for i, field := range rows[0].fields {
		votes := 0
		for _, row := range rows[1:min(len(rows), 20)] {
			if len(row.fields) != len(rows[0].fields) {
				continue
			}
			if t := traitsOf(row.fields[i]); t == hasText {
				votes--
			} else if t != 0 {
				votes++
			}
		}
		if votes > 0 && isTextField(field) {
			words++
		} else if votes > 0 && isNumericField(field) {
			numbers++
		}
	}
	return words, numbers
}

// looksLikeColumnNames reports whether fields are plausible column names: at least one is text, and any numbers among
// them form a sequence of two or more consecutive integers.
func looksLikeColumnNames(fields [][]byte) bool {
	numbers := slices.DeleteFunc(slices.Clone(fields), func(field []byte) bool { return traitsOf(field)&^hasText == 0 })
	return slices.ContainsFunc(fields, isTextField) && (len(numbers) == 0 || len(numbers) > 1 && areConsecutiveIntegers(numbers))
}

// hasHeaderText reports whether the fields of a first row show any sign of being a header: a text field, no numbers
// at all, or an empty first field, which pandas writes for an unnamed index.
func hasHeaderText(fields [][]byte) bool {
	return len(fields[0]) == 0 || slices.ContainsFunc(fields, isTextField) ||
		!slices.ContainsFunc(fields, isNumericField) && string(fields[0]) != "nan"
}

// areConsecutiveIntegers reports whether fields are consecutive integers, such as pandas' default column names
// (0,1,2) or years (2019,2020).
func areConsecutiveIntegers(fields [][]byte) bool {
	if len(fields) > 2 && len(fields[len(fields)-1]) == 0 {
		fields = fields[:len(fields)-1]
	}
	last := -1
	for i, text := range fields {
		n, err := strconv.Atoi(string(text))
		mayBeAnyInteger := i == 0 && len(fields) > 1 // a single field must be 0
		if err != nil || n != last+1 && !mayBeAnyInteger {
			return false
		}
		last = n
	}
	return true
}

// findMatrix detects the output of numpy.savetxt: space-separated numbers, optionally preceded by comments. It
// returns the number of columns, or 0 if head is not in that format. offset points to the column names in the last
// comment if there are any, and otherwise to the first row.
func findMatrix(head fileHead) (columns, offset int) {
	rows := head.rows(dialect{separator: ' ', quoting: bareQuotes})
	k := slices.IndexFunc(rows, func(r headRow) bool { return string(r.fields[0]) != "#" })
	if k < 0 {
		return 0, 0
	}
	columns, points := len(rows[k].fields), notation{decimal: '.'}
	for _, row := range rows[k:] {
		for _, field := range row.fields {
			if t, _, _ := points.parse(field); t&(hasText|hasBool) != 0 || len(row.fields) != columns {
				return 0, 0
			}
		}
	}
	switch {
	case columns == 1 && !bytes.ContainsRune(head.text[rows[k].offset:], 'e'): // an ordinary CSV file
		return 0, 0
	case k > 0 && len(rows[k-1].fields) == columns+1:
		return columns, rows[k-1].offset + bytes.IndexByte(head.text[rows[k-1].offset:], '#') + 1
	}
	return columns, rows[k].offset
}

// detectSpacing detects padding around separators. after reports whether a space follows every separator, either in
// the header or in data rows that contain numbers. before reports whether the header also has a space before a
// separator.
func detectSpacing(head []byte, separator byte) (after, before bool) {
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
	s := splitter{dialect: dialect{separator: separator}, keepEscapes: true}
	indented := func(field []byte) bool { return bytes.HasPrefix(field, []byte(" ")) }
	first = ensureNewline(first)
	if spaced(first) && s.split(first) > 0 && slices.ContainsFunc(s.fields[1:], indented) {
		return true, bytes.Contains(first, []byte{' ', separator})
	}
	number := func(field []byte) bool { return indented(field) && isNumericField(field) }
	return spaced(rest) && s.split(rest) > 0 && slices.ContainsFunc(s.fields[1:], number), false
}
