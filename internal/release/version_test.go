package release

import (
	"os"
	"regexp"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestLatestChangelogEntryMatchesVersion(t *testing.T) {
	text, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	newest := regexp.MustCompile(`(?m)^## (v\d\S*)`).FindSubmatch(text)
	if newest == nil || string(newest[1]) != Version {
		t.Errorf("the newest version in CHANGELOG.md isn't %s: change it together with version.go", Version)
	}
}

func TestPythonPackageHasSameVersion(t *testing.T) {
	text, err := os.ReadFile("../../python/shardfeed/_version.py")
	if err != nil {
		t.Fatal(err)
	}
	number := regexp.MustCompile(`(?m)^__version__ = "(.*)"`).FindSubmatch(text)
	if number == nil || "v"+string(number[1]) != Version {
		t.Errorf("the version in python/shardfeed/_version.py isn't %s: change it together with version.go", Version)
	}
}
