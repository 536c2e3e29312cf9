package note

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestSimilarWarningsAreLimited(t *testing.T) {
	var got []string
	notes := Limit(Show(func(s string) { got = append(got, s) }))
	for i := range 26 {
		notes.Warnf("%c.csv: line %d is a title", 'a'+i, i)
	}
	notes.Warn("z.csv: another cause")
	if len(got) != maxSimilar+1 || !strings.Contains(got[maxSimilar-1], "verify to list them all") {
		t.Errorf("got warnings %q, want %d, with advice to run verify in the last similar one", got, maxSimilar+1)
	}
}

func TestSimilarWarningsWithoutColonAreLimited(t *testing.T) {
	var got []string
	notes := Limit(Show(func(s string) { got = append(got, s) }))
	for i := range 26 {
		notes.Warnf("%c.bin has a header; remove it", 'a'+i)
	}
	notes.Warn("z.bin is truncated; copy it again")
	if len(got) != maxSimilar+1 {
		t.Errorf("got %d warnings, want %d: %q", len(got), maxSimilar+1, got)
	}
}
