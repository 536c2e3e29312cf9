package discover

import (
	"slices"
	"strings"
	"testing"
)

// mayHaveKeyword has its own list of letters.
func TestEveryKeywordNamesItsSplit(t *testing.T) {
	for word, split := range keywords {
		for _, name := range []string{word, "é_" + strings.ToUpper(word) + "2017.jpg"} {
			if got := splitsOf(name); !slices.Equal(got, []string{split}) {
				t.Errorf("%s has the splits %q, want %s", name, got, split)
			}
		}
	}
}
