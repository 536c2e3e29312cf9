package printable

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestControlCharactersAreEscaped(t *testing.T) {
	for _, c := range []struct{ in, text, line string }{
		{"", "", ""},
		{`C:\data "größe" 数据 😀`, `C:\data "größe" 数据 😀`, `C:\data "größe" 数据 😀`},
		{"a\tb\nc", "a\tb\nc", `a\tb\nc`},
		{"\x1b[2J\x1b]0;title\a", `\x1b[2J\x1b]0;title\a`, `\x1b[2J\x1b]0;title\a`},
		{"over\rwritten\b\x7f\x00", `over\rwritten\b\x7f\x00`, `over\rwritten\b\x7f\x00`},
		{"C1 \u009b2J and \x9b2J", `C1 \u009b2J and \x9b2J`, `C1 \u009b2J and \x9b2J`},
		{"not UTF-8 \xff, a real \ufffd", `not UTF-8 \xff, a real ` + "\ufffd", `not UTF-8 \xff, a real ` + "\ufffd"},
	} {
		if got := Text(c.in); got != c.text {
			t.Errorf("Text(%q) is %q, want %q", c.in, got, c.text)
		}
		if got := Line(c.in); got != c.line {
			t.Errorf("Line(%q) is %q, want %q", c.in, got, c.line)
		}
	}
	for _, r := range "\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069\u2028\u200f" {
		if got := Text(string(r)); !strings.HasPrefix(got, `\u20`) {
			t.Errorf("%U gives %q, want it escaped", r, got)
		}
	}
}
