package bench

import (
	"io/fs"
	"regexp"
	"strings"
	"testing"
)

// The Python benchmark scripts run from embedded files only, so every module that they import from the recipes
// package must be embedded too.
func TestScriptImportsAreEmbedded(t *testing.T) {
	imports := regexp.MustCompile(`(?m)^\s*from (?:(?:recipes)?\.(\w+) import|(?:recipes|\.) import (\w+(?:, \w+)*))`)
	files, _ := fs.Glob(scripts, "*/*.py")
	checked := 0
	for _, file := range files {
		text, err := scripts.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range imports.FindAllStringSubmatch(string(text), -1) {
			for module := range strings.SplitSeq(match[1]+match[2], ", ") {
				checked++
				if _, err := fs.Stat(scripts, "recipes/"+module+".py"); err != nil {
					t.Errorf("%s imports recipes.%s, which isn't embedded", file, module)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no imports")
	}
}
