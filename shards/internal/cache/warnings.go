package cache

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode"
)

// warningsFile has the decoder's warnings, if any, in a directory of decoded shards.
const warningsFile = "warnings.json"

func writeWarnings(dir string, messages []string) error {
	if len(messages) == 0 {
		return nil
	}
	text, err := json.Marshal(messages)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, warningsFile), text, 0o666)
}

func readWarnings(dir string) (messages []string, err error) {
	text, err := os.ReadFile(filepath.Join(dir, warningsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err == nil {
		err = json.Unmarshal(text, &messages)
	}
	return messages, err
}

// maxSimilar is how many warnings may differ only in their file and their numbers.
const maxSimilar = 5

// limited returns a function that passes each message to warn once, and only a few similar ones.
func limited(warn func(string)) func(messages []string) {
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
			if similar[kind]++; similar[kind] == maxSimilar {
				message += " (further warnings like this are not shown: shardfeed verify lists all)"
			}
			warn(message)
		}
	}
}
