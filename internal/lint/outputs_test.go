package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

// codeBlock matches a fenced code block, and captures the HTML comment above it, its language and its contents.
var codeBlock = regexp.MustCompile("(?sm)^(?:<!-- ([^\n]*) -->\n)?```(\\w*)\n(.*?)^```\\s*")

// Every "text" code block in the manual must be either a diagram or output that a test verifies. The output of a Go
// snippet must match an Example in the snippet's package. Python and shell output is verified by
// python/tests/manual/test_doc_outputs.py.
func TestOutputInDocsIsVerified(t *testing.T) {
	files := readFiles(t, ".go", ".py")
	needsOutput := regexp.MustCompile(`^docs/(start|guides|concepts)/`)
	for page, text := range readFiles(t, ".md") {
		if page != "README.md" && !strings.HasPrefix(page, "docs/") {
			continue
		}
		outputs := 0
		before := make([]string, 4)
		for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
			comment, language, shown := block[1], block[2], block[3]
			if language == "text" && comment != "diagram" {
				outputs++
				test, named := strings.CutPrefix(comment, "compared by ")
				var compared bool
				switch {
				case named:
					compared = strings.Contains(files[test], strings.TrimSuffix(path.Base(page), ".md"))
				case before[2] == "go":
					compared = hasExampleWithOutput(files, path.Dir(before[1]), shown)
				case before[2] == "python" || before[2] == "sh":
					compared = strings.Contains(text, before[0]+block[0]) && (comment == "" || comment == "numbers vary")
				}
				if !compared {
					t.Errorf("%s: no test has this output <- see python/tests/manual/test_doc_outputs.py:\n%s", page, shown)
				}
			}
			before = block
		}
		if outputs == 0 && needsOutput.MatchString(page) && page != "docs/concepts/glossary.md" {
			t.Errorf("%s shows no output <- add a worked example", page)
		}
	}
}

// hasExampleWithOutput reports whether an Example function in folder expects exactly the given output.
func hasExampleWithOutput(files map[string]string, folder, output string) bool {
	want := "\t// Output:\n"
	for line := range strings.Lines(output) {
		want += "\t" + strings.TrimSpace("// "+line) + "\n"
	}
	for name, source := range files {
		if path.Dir(name) == folder && (strings.Contains(source, want+"}") || strings.Contains(source, "// Output: "+output+"}")) {
			return true
		}
	}
	return false
}
