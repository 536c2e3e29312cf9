package format

import (
	"strings"
	"testing"
)

func TestCanonicalSpelling(t *testing.T) {
	for text, want := range map[string]string{
		"12.0": "12", " 12": "12", "12 ": "12", " -12.00": "-12", "0.0": "0", "-0.0": "0", "12.000": "12",
		"9007199254740993.0": "9007199254740993", "True": "true", " FALSE": "false",
	} {
		if got := PointCells.Canonical([]byte(text)); string(got) != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
		if got := Verbatim.Canonical([]byte(text)); string(got) != text {
			t.Errorf("verbatim, %q becomes %q", text, got)
		}
	}
	for text := range strings.SplitSeq("| |-|-0|007| 007|007.0|12.|.0|12.50| 1.5|1.0.0|12,0|+12|1e3| a|tRUE|T|NA|1 2", "|") {
		if got := PointCells.Canonical([]byte(text)); string(got) != text {
			t.Errorf("%q becomes %q", text, got)
		}
	}
	for text, want := range map[string]string{"12,0": "12", "12.0": "12", "1.000": "1.000", "1,000": "1,000", "1234,000": "1234"} {
		if got := CommaCells.Canonical([]byte(text)); string(got) != want {
			t.Errorf("with decimal commas, %q becomes %q, want %q", text, got, want)
		}
	}
}
