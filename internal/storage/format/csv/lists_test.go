package csv

import (
	"slices"
	"strconv"
	"testing"
	"unicode/utf8"
)

func TestParseList(t *testing.T) {
	for _, c := range []struct {
		value      string
		want       []string
		wasMisread bool
	}{
		{`[]`, nil, false},
		{`\N`, []string{`\N`}, false},
		{`[1, 2,]`, []string{"1", "2"}, false},
		{`[\N, n'a, C:\new]`, []string{`\N`, "n'a", `C:\new`}, false},
		{`['\N', "?", '']`, []string{`\N`, "?", ""}, false},
		{`['\\N', '\\']`, []string{`\N`, `\`}, true},
		{`['none, skipped', ',']`, []string{"none, skipped", ","}, true},
		{`['""', "'", '\', "', 'a\\', 'b']`, []string{`""`, "'", `', "`, `a\`, "b"}, true},
		{`['a\tb', '\xad', '\u200b', '\U000e0001', 'é']`, []string{"a\tb", "\u00ad", "\u200b", "\U000e0001", "é"}, true},
		{`[' ?']`, []string{" ?"}, true},
	} {
		if got, _ := parseList(c.value); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.value, got, c.want)
		}
		if got := WereNullsMisread(map[string]string{"na_values": c.value}); got != c.wasMisread {
			t.Errorf("%s: WereNullsMisread returns %v", c.value, got)
		}
	}
}

func TestNullsRevisionChangesOnlyWithTheResults(t *testing.T) {
	for value, want := range map[string]int{"": 0, "['-', '?']": 0, `\N`: 0, `['\\N']`: 1, "-999": 1, "{'a': [1]}": 1} {
		if got := NullsRevision(map[string]string{"na_values": value}); got != want {
			t.Errorf("%s: got %d, want %d", value, got, want)
		}
	}
}

// FuzzParseList checks that any text can be parsed, and that quoted items are returned unchanged.
func FuzzParseList(f *testing.F) {
	f.Add(`a\`, `", '`)
	f.Fuzz(func(t *testing.T, a, b string) {
		parseList("[" + a + "]")
		isUnprintable := func(r rune) bool { return !strconv.IsPrint(r) }
		if !utf8.ValidString(a) || !utf8.ValidString(b) || slices.ContainsFunc([]rune(a+b), isUnprintable) {
			return
		}
		if got, _ := parseList("[" + strconv.Quote(a) + ", " + strconv.Quote(b) + "]"); !slices.Equal(got, []string{a, b}) {
			t.Errorf("got %q, want %q and %q", got, a, b)
		}
	})
}
