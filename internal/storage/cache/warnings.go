package cache

import (
	"strings"
	"sync"
	"unicode"
)

// maxSimilar is the maximum number of warnings to show that differ only in file names and numbers.
const maxSimilar = 5

// LimitWarnings returns a function that forwards messages to warn. It drops duplicates, and forwards at most
// maxSimilar messages of the same kind.
func LimitWarnings(warn func(string)) func(messages []string) {
	var mu sync.Mutex
	seen, similar := map[string]bool{}, map[string]int{}
	return func(messages []string) {
		mu.Lock()
		defer mu.Unlock()
		for _, message := range messages {
			kind := warningKind(message)
			if seen[message] || similar[kind] == maxSimilar {
				continue
			}
			seen[message] = true
			similar[kind]++
			if similar[kind] == maxSimilar {
				message += " (further warnings like this are not shown; run shardfeed verify to list them all)"
			}
			warn(message)
		}
	}
}

// warningKind returns the text that similar warnings have in common. It omits all digits, and the first clause,
// which names the file or column. That clause ends at the first colon or, if there is none, at the first semicolon.
func warningKind(message string) string {
	end := strings.Index(message, ": ")
	if end < 0 {
		end = strings.Index(message, "; ")
	}
	return strings.Join(strings.FieldsFunc(message[end+1:], unicode.IsDigit), "")
}
