package stabletext

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// U+1FAE9 is an emoji, and U+1C89 is a letter. Both were added in Unicode 16.
func TestOnlyQuotingVerbsEscapeNewCharacters(t *testing.T) {
	const name = "é\U0001fae9\u1c89\xff"
	got := Sprintf("%q %#v %s %v %03d", name, map[string][]string{name: nil}, name, []string{name}, 7)
	const quoted = `"é\U0001fae9\u1c89\xff"`
	if want := quoted + " map[string][]string{" + quoted + ":[]string(nil)} " + name + " [" + name + "] 007"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	isNotLetter := func(r rune) bool { return !unicode.IsLetter(r) }
	if got, want := strings.FieldsFunc(Mask("é\u1c89x"), isNotLetter), []string{"é", "x"}; !slices.Equal(got, want) {
		t.Errorf("the masked text has the words %+q, want %+q", got, want)
	}
}

func TestEveryCharacterIsQuotedAsByGo126(t *testing.T) {
	hash := sha256.New()
	for r := range unicode.MaxRune + 1 {
		Fprintf(hash, "%q", string(r))
	}
	const want = "43460c814caca9055af7a71b085e6205c04368606859e4e2f15c24e6cee19a0c" // from strconv.Quote of Go 1.26.8
	if got := fmt.Sprintf("%x", hash.Sum(nil)); got != want {
		t.Errorf("got the hash %s, want %s", got, want)
	}
}
