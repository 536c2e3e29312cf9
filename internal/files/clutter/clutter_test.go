package clutter

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestEveryNameMatchesInAnyCaseAndPlace(t *testing.T) {
	for kind, patterns := range table {
		for _, pattern := range patterns {
			name := strings.Replace(pattern, "*", "a.jpg", 1)
			for _, name := range []string{name, strings.ToUpper(name), strings.ToLower(name)} {
				for _, rel := range []string{name, "cat/" + name, "./" + name + "/1.jpg"} {
					if pattern == "*~" && strings.HasSuffix(rel, "/1.jpg") {
						continue // only files are backups
					}
					if got, want := Find(rel), (Match{name, kind}); got != want {
						t.Errorf("Find(%q) = %+v, want %+v", rel, got, want)
					}
				}
			}
		}
	}
}

func TestOrdinaryNamesDoNotMatch(t *testing.T) {
	for _, rel := range []string{
		"", ".", "trash/1.jpg", "recycle/1.jpg", "thumbs/up.jpg", "Icon.png", "a~1.jpg", "_MG_1.jpg", ".icloud", "readme/1.txt", "~/1.png",
	} {
		if got := Find(rel); got != (Match{}) {
			t.Errorf("Find(%q) = %+v, want no match", rel, got)
		}
	}
}
