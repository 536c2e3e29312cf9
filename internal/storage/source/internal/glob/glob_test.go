package glob

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestPatternMatching(t *testing.T) {
	for _, c := range []struct {
		pattern, base   string
		selects, leaves string // paths that must and must not match, relative to base
	}{
		{"a/*.x", "a/", "1.x", "b/1.x 1.y .x"},
		{"*/[ab]?", "", "d/a1 d/b1 d/a1/x d/a1/_x.jpg", "d/c1 a1 d/a1/_x d/a1/_x.d/y d/a1/._x.jpg d// d/a1/"},
		{"a/**/*.x", "a/", "1.x b/1.x b/c/1.x b/2.x/3", "1.y .b/1.x b/_c/1.x"},
		{"**.x", "", "1.x b/c/1.x", "b/1.y"},
		{"**/**/b/**", "", "b/1 a/a/b/c/1", "b a/1 a/b/.1"},
		{"a/b/_*/*", "a/b/", "_d/x", "d/x _d/.x"},
	} {
		p, err := Parse(c.pattern)
		if err != nil || p.Base != c.base {
			t.Fatalf("%s: base %q, want %q, %v", c.pattern, p.Base, c.base, err)
		}
		for _, rel := range strings.Fields(c.selects) {
			if !p.Selects(rel) {
				t.Errorf("%s doesn't select %s", c.pattern, rel)
			}
		}
		for _, rel := range strings.Fields(c.leaves) {
			if p.Selects(rel) {
				t.Errorf("%s selects %s", c.pattern, rel)
			}
		}
	}
	if _, err := Parse("a/[x"); err == nil {
		t.Error("no error for a malformed pattern")
	}
}
