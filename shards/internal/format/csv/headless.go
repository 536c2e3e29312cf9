package csv

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// The functions in this file decide only on a warning. The rows don't depend on them.

// evidence is what one column says about the first row.
type evidence int

const (
	ofNothing evidence = iota
	ofData
	ofName
	ofSureName // a word above numbers
)

// judgedRows limits the rows that the first one is compared with.
const judgedRows = 100

// firstIsData reports whether the first row looks more like the other rows than like their names.
func (rows headRows) firstIsData() bool {
	if len(rows) < 2 {
		return false
	}
	first := rows[0].fields
	var below [][][]byte
	for _, row := range rows[1:min(len(rows), judgedRows)] {
		repeated := len(first) > 1 && slices.EqualFunc(row.fields, first, bytes.Equal) // a header may be on each page
		if len(row.fields) == len(first) && !repeated {
			below = append(below, row.fields)
		}
	}
	// Numbers may be names: years, or the columns of a DataFrame beside its unnamed index.
	indexed := len(first[0]) == 0 && !slices.ContainsFunc(below, func(row [][]byte) bool { return len(row[0]) == 0 })
	numbered := indexed || areNames(first)
	var votes [ofSureName + 1]int
	for i := 0; i < len(first) && votes[ofSureName] == 0; i++ {
		var values []string
		for _, row := range below {
			value := strings.TrimSpace(string(row[i]))
			if value != "" {
				values = append(values, value)
			}
		}
		if !numbered || !isNumeral(first[i]) {
			votes[judge(strings.TrimSpace(string(first[i])), values, len(first) == 1)]++
		}
	}
	return votes[ofSureName] == 0 && votes[ofData] > votes[ofName]
}

// missingMark matches what tables have in place of a missing value.
var missingMark = lazy.Regexp(`^(?i:\?+|[-–—.*]+|\\N|#?n[./]?[ad]\.?|<na>|nan|null|nil|none|missing|unknown)$`)

// wordLike matches the marks that may also be names, such as Na for sodium.
var wordLike = lazy.Regexp(`^[A-Z][a-z]+$`)

// judge compares the first field of a column with the values below it, which aren't empty. alone
// says that there is no other column.
func judge(first string, values []string, alone bool) evidence {
	known := slices.DeleteFunc(slices.Clone(values), missingMark().MatchString)
	repeats := countIf(values, func(value string) bool { return value == first })
	words := countIf(known, func(value string) bool { return isWord([]byte(value)) })
	switch {
	case first == "" || len(values) == 0:
		return ofNothing
	case missingMark().MatchString(first) && repeats == 0 && wordLike().MatchString(first):
		return ofNothing
	case missingMark().MatchString(first) && (repeats > 0 || 2*words < len(known)):
		return ofData
	case len(known) == 0:
		return ofNothing
	case 2*words >= len(known):
		return judgeText(first, known, repeats, alone)
	case isWord([]byte(first)) && formattedNumber().MatchString(first): // such as 1,250 or 25%
		return ofNothing
	case isWord([]byte(first)) && (repeats == 0 || alone):
		return ofSureName
	case factsOf([]byte(first)) == hasBool && factsOf([]byte(known[0])) != hasBool:
		return ofNothing
	}
	return ofData
}

// judgeText is judge for a column of text, in which the first field comes again so many times.
func judgeText(first string, values []string, repeats int, alone bool) evidence {
	classes := 2*len(slices.Compact(slices.Sorted(slices.Values(values)))) <= len(values)+1
	usual := isUsualName(first)
	switch {
	case classes && repeats > 1 && !alone:
		return ofData
	case usual:
		return ofName
	case classes && repeats > 0:
		return ofData
	}
	most := func(test func(string) bool) bool { return 2*countIf(values, test) > len(values) }
	for _, formOf := range forms {
		form := formOf(first)
		if form != "" && most(func(value string) bool { return formOf(value) == form }) {
			return ofData
		}
	}
	switch length := wordsIn(first); {
	case length >= 8 && !strings.HasSuffix(first, "?") && most(func(value string) bool { return wordsIn(value) >= 5 }):
		return ofData
	case length <= 2 && most(func(value string) bool { return wordsIn(value) >= 6 }):
		return ofName
	}
	for _, formOf := range forms {
		if formOf(first) == "" && most(func(value string) bool { return formOf(value) != "" }) {
			return ofName
		}
	}
	return ofNothing
}

// forms return what values of a kind have in common, and names of columns lack. They return "" for
// other text.
var forms = []func(text string) string{
	formMatching(`^[a-z][a-z0-9]*(://)`),                        // a URL
	formMatching(`^[^\s@]+(@)[^\s@]+\.\pL+$`),                   // an e-mail address
	formMatching(`[^\s.](\.\pL[\pL\d]{1,4})$`),                  // a file
	formMatching(`^[[:xdigit:]]{8}[[:xdigit:]-]*[[:xdigit:]]$`), // a hash or a UUID
	formMatching(`^([\[{]).*[\]}]$`),                            // JSON
	formOfNumbered,
	formOfSentence,
}

// formMatching returns a form for the texts that match. They must agree in the pattern's group.
func formMatching(pattern string) func(string) string {
	form := regexp.MustCompile(pattern)
	return func(text string) string {
		m := form.FindStringSubmatch(text[:min(len(text), 512)])
		if m == nil {
			return ""
		}
		return "=" + strings.ToLower(strings.Join(m[1:], ""))
	}
}

var digitRun = lazy.Regexp(`\d+`)

// formOfNumbered is the form of dates and of IDs such as LJ001-0001. One digit isn't enough, since
// item1 may be a name above item7.
func formOfNumbered(text string) string {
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

// abbreviation matches names that are often shortened.
var abbreviation = lazy.Regexp(`(?i)\b(no|nr|abbr|desc|descr|def|ref|qty|amt|dept|addr|cat|pos|num|max|min|avg|temp|lang)\.$`)

// formOfSentence tells statements from questions, since a survey has questions above statements.
func formOfSentence(text string) string {
	last, _ := utf8.DecodeLastRuneInString(strings.TrimRight(text, `"'”’`))
	switch last {
	case '.', '!', '。', '！':
		if wordsIn(text) > 2 || last != '.' || !abbreviation().MatchString(text) {
			return "."
		}
	case '?', '？':
		return "?"
	}
	return ""
}

// wordsIn estimates the number of words, also in scripts without spaces.
func wordsIn(text string) int {
	text = text[:min(len(text), 256)]
	unspaced := 0
	for _, c := range text {
		if c >= 0x0e00 && unicode.In(c, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai) {
			unspaced++
		}
	}
	return max(len(strings.Fields(text)), unspaced/2)
}

var usualNames = strings.Fields(`answer audio caption category class code comment content date description file filename
	id image index input key label message name output path prompt question response review sentence source tag target
	text time timestamp title transcript transcription translation type url value word`)

// isUsualName reports whether a field is a short name that ends in a usual word, such as image_id.
func isUsualName(field string) bool {
	words := strings.FieldsFunc(strings.ToLower(field), func(c rune) bool { return c == '_' || c == ' ' || c == '-' })
	return len(words) > 0 && len(words) <= 3 && slices.Contains(usualNames, words[len(words)-1])
}

func countIf(values []string, test func(string) bool) (n int) {
	for _, value := range values {
		if test(value) {
			n++
		}
	}
	return n
}
