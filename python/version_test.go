package python

import (
	"os"
	"regexp"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestLatestChangelogEntryMatchesVersion(t *testing.T) {
	text, err := os.ReadFile("../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	newest := regexp.MustCompile(`(?m)^## (v\d\S*)`).FindSubmatch(text)
	if newest == nil || string(newest[1]) != Version() {
		t.Errorf("the newest version in CHANGELOG.md isn't %s: change it together with python/shardfeed/_version.py", Version())
	}
}
