package csv

import (
	"fmt"
	"strings"
	"testing"
)

func TestUndetectedSeparatorIsRefusedUntilItIsSet(t *testing.T) {
	const table, want = "id|text\n1|first\n2|\"a|b\"\n3|last\n", `id[1 2 3] text["first" "a|b" "last"]`
	for _, separator := range []string{"\x01", "\x1f", "\x1e", "~", "^", "#", ":"} {
		text := strings.ReplaceAll(table, "|", separator)
		advice := fmt.Sprintf("sep=%q", separator)
		if _, said := readCSVText(t, text, "header=0 quoting=0"); !strings.Contains(said, advice) {
			t.Errorf("%q: got %q, want the advice %s", separator, said, advice)
		}
		columns, said := readCSVText(t, text, strings.ReplaceAll(advice, `"`, ""))
		want := strings.ReplaceAll(want, "|", strings.Trim(fmt.Sprintf("%q", separator), `"`))
		if got := formatColumns(columns, 0); got != want || said != "" {
			t.Errorf("%s: got %s (%s), want %s", advice, got, said, want)
		}
	}
}

func TestSeparatorDoubts(t *testing.T) {
	for text, want := range map[string]string{
		"name~city\nAnn~Oslo\n":              `sep="~"`,
		"1\x01yes, sir\n2\x01no, madam\n":    `sep="\x01"`,
		"id¦text\n1¦a\n":                     "replace that separator with a tab",
		"range\n1~5\n2~6\n":                  "",
		"~/a\n~/b\n~/c\n":                    "",
		"http://a.edu/~x\nhttp://b.edu/~y\n": "",
		"1`a\n2`b\n":                         "sep=\"`\"",
		"a@x.org\nb@y.org\n":                 "",
		"12:30:00\n12:31:00\n":               "",
		"Time (hh:mm)\n12:30\n12:31\n":       "",
		"Product name\nitem 1\nitem 2\n":     "",
		"https://a.org/1\nhttp://b.org/\n":   "",
		"\"a~b\"\n\"c~d\"\n":                 "",
		"so good~ really\nfine\nbad\n":       "",
		"x^2,y\na^2,1\nb^2,2\n":              "",
	} {
		_, said := readCSVText(t, text, "header=0")
		if !strings.Contains(said, want) || want == "" && said != "" {
			t.Errorf("%q: got %q, want %q", text, said, want)
		}
		if _, said := readCSVText(t, text, "header=0 sep=,"); said != "" {
			t.Errorf("%q with an explicit separator: got %q", text, said)
		}
	}
}
