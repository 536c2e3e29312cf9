package cache

import (
	"strings"
	"sync"
	"unicode"
)

// maxSimilar is how many warnings may differ only in their file and their numbers.
const maxSimilar = 5

// LimitWarnings returns a function that passes each message to warn once, and only a few similar ones.
func LimitWarnings(warn func(string)) func(messages []string) {
	var mu sync.Mutex
	seen, similar := map[string]bool{}, map[string]int{}
	return func(messages []string) {
		mu.Lock()
		defer mu.Unlock()
		for _, message := range messages {
			kind := strings.Join(strings.FieldsFunc(message[strings.Index(message, ": ")+1:], unicode.IsDigit), "")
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
