package note

import (
	"strings"
	"sync"
	"unicode"
)

// maxSimilar is the maximum number of warnings to show that differ only in file names and numbers.
const maxSimilar = 5

// Limit returns a sink that forwards notes to s. It drops duplicates, and forwards at most maxSimilar similar warnings.
func Limit(s Sink) Sink {
	var mu sync.Mutex
	seen, similar := map[string]bool{}, map[string]int{}
	return s.Redirect(func(n Note) {
		mu.Lock()
		defer mu.Unlock()
		text := n.String()
		common := commonText(text)
		if seen[text] || similar[common] == maxSimilar {
			return
		}
		seen[text] = true
		similar[common]++
		if similar[common] == maxSimilar {
			n.Text += " (further warnings like this are not shown; run shardfeed verify to list them all)"
		}
		s.Add(n)
	})
}

// commonText returns the text that similar warnings have in common. It omits all digits, and the first clause,
// which names the file or column. That clause ends at the first colon or, if there is none, at the first semicolon.
func commonText(message string) string {
	end := strings.Index(message, ": ")
	if end < 0 {
		end = strings.Index(message, "; ")
	}
	return strings.Join(strings.FieldsFunc(message[end+1:], unicode.IsDigit), "")
}
