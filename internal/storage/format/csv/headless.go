package csv

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
)

// firstRowKind says whether the first row of a file is a header or data.
type firstRowKind int

const (
	namedHeader    firstRowKind = iota // a header, or a row that shows no sign of being data
	numberedHeader                     // a header with numbers as names, such as years or wavelengths
	ambiguousRow
	dataRow
)

// headerVote is one column's verdict on whether the first row of a file is a header or data.
type headerVote int

const (
	voteNone headerVote = iota
	voteData
	voteHeader
	voteDefiniteHeader // text at the top of a numeric column
)

// maxComparedRows limits the number of rows that are compared with the first row.
const maxComparedRows = 100

// classifyFirstRow compares the first row with the rows below it. isNamedBySpark says whether the file is named like
// the output of Spark, which writes no header by default.
func (rows headRows) classifyFirstRow(isNamedBySpark bool) firstRowKind {
	if len(rows) == 0 {
		return namedHeader
	}
	first := rows[0].fields
	if !hasHeaderText(first) && !areConsecutiveIntegers(first) {
		return dataRow
	}
	textHeads, numericHeads := rows.countNumericColumnHeads()
	var below [][][]byte
	for _, row := range rows[1:] {
		repeated := len(first) > 1 && slices.EqualFunc(row.fields, first, bytes.Equal) // the header may be repeated on each page
		if len(row.fields) == len(first) && !repeated {
			below = append(below, row.fields)
		}
	}
	looksLikeData := firstRowLooksLikeData(first, below[:min(len(below), maxComparedRows-1)])
	mayLackHeader := numericHeads > 0 && !looksLikeColumnNames(first) || isNamedBySpark
	isSuspect := looksLikeData || textHeads == 0 && len(first[0]) > 0 && mayLackHeader
	if !isSuspect && hasHeaderText(first) {
		return namedHeader
	}
	var numTexts, numRecurring, numCommonNames int
	for i, field := range first {
		value := bytes.TrimSpace(field)
		switch {
		case !isTextField(value) || nullPlaceholder().Match(value):
			continue
		case slices.ContainsFunc(below, func(row [][]byte) bool { return bytes.Equal(bytes.TrimSpace(row[i]), value) }):
			numRecurring++
		case isCommonColumnName(string(value)) && !bytes.ContainsRune(value, ' '):
			numCommonNames++
		}
		numTexts++
	}
	hasNames := numCommonNames > 0 && numRecurring == 0
	switch {
	case numRecurring == 0 && numbersAreNames(first, below, hasNames):
		return numberedHeader
	case hasNames && numericHeads == 0:
		return namedHeader
	case !looksLikeData || numericHeads == 0 || textHeads > 0 || numCommonNames > 0:
		return ambiguousRow
	case numRecurring > 0 || numTexts == 0 || startsWithRowNumbers(first, below):
		return dataRow
	}
	return ambiguousRow
}

// startsWithRowNumbers reports whether the first column counts up from the first row on.
func startsWithRowNumbers(first [][]byte, below [][][]byte) bool {
	return len(below) >= 2 && areConsecutiveIntegers([][]byte{first[0], below[0][0], below[1][0]}) && len(below[1][0]) > 0
}

// firstRowLooksLikeData reports whether first resembles the rows below it more than a header.
func firstRowLooksLikeData(first [][]byte, below [][][]byte) bool {
	// Column names can be numbers, such as years, or the default names of a DataFrame with an unnamed index.
	indexed := len(first[0]) == 0 && !slices.ContainsFunc(below, func(row [][]byte) bool { return len(row[0]) == 0 })
	numbered := indexed || looksLikeColumnNames(first)
	var votes [voteDefiniteHeader + 1]int
	for i := 0; i < len(first) && votes[voteDefiniteHeader] == 0; i++ {
		var values []string
		for _, row := range below {
			value := strings.TrimSpace(string(row[i]))
			if value != "" {
				values = append(values, value)
			}
		}
		if !numbered || !isNumericField(first[i]) {
			votes[voteOnColumn(strings.TrimSpace(string(first[i])), values, len(first) == 1)]++
		}
	}
	return votes[voteDefiniteHeader] == 0 && votes[voteData] > votes[voteHeader]
}

// nullPlaceholder matches common placeholders for a missing value.
var nullPlaceholder = lazy.Regexp(`^(?i:\?+|[-–—.*]+|\\N|#?n[./]?[ad]\.?|<na>|nan|null|nil|none|missing|unknown)$`)

// capitalizedWord matches null placeholders that could also be column names, such as Na for sodium.
var capitalizedWord = lazy.Regexp(`^[A-Z][a-z]+$`)

// voteOnColumn decides whether first, the top field of a column, looks like a column name or like data. values holds
// the non-empty fields below it.
func voteOnColumn(first string, values []string, isOnlyColumn bool) headerVote {
	known := slices.DeleteFunc(slices.Clone(values), nullPlaceholder().MatchString)
	repeats := countIf(values, func(value string) bool { return value == first })
	words := countIf(known, func(value string) bool { return isTextField([]byte(value)) })
	switch {
	case first == "" || len(values) == 0:
		return voteNone
	case nullPlaceholder().MatchString(first) && repeats == 0 && capitalizedWord().MatchString(first):
		return voteNone
	case nullPlaceholder().MatchString(first) && (repeats > 0 || 2*words < len(known)):
		return voteData
	case len(known) == 0:
		return voteNone
	case 2*words >= len(known):
		return voteOnTextColumn(first, known, repeats, isOnlyColumn)
	case isTextField([]byte(first)) && formattedNumber().MatchString(first): // such as 1,250 or 25%
		return voteNone
	case isTextField([]byte(first)) && (repeats == 0 || isOnlyColumn):
		return voteDefiniteHeader
	case traitsOf([]byte(first)) == hasBool && traitsOf([]byte(known[0])) != hasBool:
		return voteNone
	}
	return voteData
}

// voteOnTextColumn decides whether first, the top field of a text column, looks like a column name or like data.
// values holds the fields below it, and repeats is the number of them that equal first.
func voteOnTextColumn(first string, values []string, repeats int, isOnlyColumn bool) headerVote {
	isCategorical := 2*len(slices.Compact(slices.Sorted(slices.Values(values)))) <= len(values)+1
	isCommonName := isCommonColumnName(first)
	switch {
	case repeats > 1 && (isCategorical || !isCommonName) && !isOnlyColumn:
		return voteData
	case isCommonName:
		return voteHeader
	case isCategorical && repeats > 0:
		return voteData
	}
	mostValues := func(test func(string) bool) bool { return 2*countIf(values, test) > len(values) }
	for _, formOf := range signatureFuncs {
		form := formOf(first)
		if form != "" && mostValues(func(value string) bool { return formOf(value) == form }) {
			return voteData
		}
	}
	switch length := estimateWordCount(first); {
	case length >= 8 && !strings.HasSuffix(first, "?") && mostValues(func(value string) bool { return estimateWordCount(value) >= 5 }):
		return voteData
	case length <= 2 && mostValues(func(value string) bool { return estimateWordCount(value) >= 6 }):
		return voteHeader
	}
	for _, formOf := range signatureFuncs {
		if formOf(first) == "" && mostValues(func(value string) bool { return formOf(value) != "" }) {
			return voteHeader
		}
	}
	return voteNone
}

// signatureFuncs recognize kinds of text that are common in data but rare in column names. Each function returns a
// signature that similar values share, or "" if the text is not of its kind.
var signatureFuncs = []func(text string) string{
	regexpSignature(`^[a-z][a-z0-9]*(://)`),                        // a URL
	regexpSignature(`^[^\s@]+(@)[^\s@]+\.\pL+$`),                   // an e-mail address
	regexpSignature(`[^\s.](\.\pL[\pL\d]{1,4})$`),                  // a file name
	regexpSignature(`^[[:xdigit:]]{8}[[:xdigit:]-]*[[:xdigit:]]$`), // a hash or a UUID
	regexpSignature(`^([\[{]).*[\]}]$`),                            // JSON
	digitSignature,
	sentenceSignature,
}

// regexpSignature returns a function that computes a signature for comparing field values. Two values that match
// pattern have the same signature if their capture groups are equal, ignoring case. A value that does not match has
// the signature "".
func regexpSignature(pattern string) func(string) string {
	form := regexp.MustCompile(pattern)
	return func(text string) string {
		m := form.FindStringSubmatch(stabletext.Mask(text[:min(len(text), 512)]))
		if m == nil {
			return ""
		}
		return "=" + strings.ToLower(strings.Join(m[1:], ""))
	}
}

var digitRun = lazy.Regexp(`\d+`)

// digitSignature replaces each run of digits in text with "0", so that dates, or IDs such as LJ001-0001, compare
// equal. It returns "" for long text, and for text with fewer than two digits, because "item1" could be the name of a
// column that contains "item7".
func digitSignature(text string) string {
	if len(text) > 100 {
		return ""
	}
	digits := 0
	form := digitRun().ReplaceAllStringFunc(text, func(run string) string {
		digits += len(run)
		return "0"
	})
	if digits < 2 {
		return ""
	}
	return form
}

// abbreviation matches text that ends in an abbreviation common in column names, such as "qty.".
var abbreviation = lazy.Regexp(`(?i)\b(no|nr|abbr|desc|descr|def|ref|qty|amt|dept|addr|cat|pos|num|max|min|avg|temp|lang)\.$`)

// sentenceSignature returns "." if text is a statement, "?" if it is a question, and "" otherwise. The two are
// distinguished because questionnaires use questions as column names and statements as values.
func sentenceSignature(text string) string {
	last, _ := utf8.DecodeLastRuneInString(strings.TrimRight(text, `"'”’`))
	switch last {
	case '.', '!', '。', '！':
		if estimateWordCount(text) > 2 || last != '.' || !abbreviation().MatchString(text) {
			return "."
		}
	case '?', '？':
		return "?"
	}
	return ""
}

// estimateWordCount estimates the number of words in the first 256 bytes of text. It also handles scripts that do not
// use spaces, such as Chinese.
func estimateWordCount(text string) int {
	text = stabletext.Mask(text[:min(len(text), 256)])
	unspaced := 0
	for _, c := range text {
		if c >= 0x0e00 && unicode.In(c, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai) {
			unspaced++
		}
	}
	return max(len(strings.Fields(text)), unspaced/2)
}

var commonColumnNames = strings.Fields(`answer audio caption category class code comment content date description file filename
	id image index input key label message name output path prompt question response review sentence source tag target
	text time timestamp title transcript transcription translation type url value word`)

// isCommonColumnName reports whether field has at most three words and ends in a typical column name, as "image_id"
// does.
func isCommonColumnName(field string) bool {
	words := strings.FieldsFunc(strings.ToLower(field), func(c rune) bool { return c == '_' || c == ' ' || c == '-' })
	return len(words) > 0 && len(words) <= 3 && slices.Contains(commonColumnNames, words[len(words)-1])
}

func countIf(values []string, test func(string) bool) (n int) {
	for _, value := range values {
		if test(value) {
			n++
		}
	}
	return n
}
