package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

// codeBlock matches a fenced block: the comment above it, its language and its text.
var codeBlock = regexp.MustCompile("(?sm)^(?:<!-- ([^\n]*) -->\n)?```(\\w*)\n(.*?)^```\\s*")

// Each text block must be a diagram or tested output. Output of Go code must match an Example in the source's folder.
// python/tests/manual/test_doc_outputs.py checks the output of Python and the shell.
func TestOutputInDocs(t *testing.T) {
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
					compared = hasExample(files, path.Dir(before[1]), shown)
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

// hasExample reports whether an Example in a folder has exactly this output.
func hasExample(files map[string]string, folder, output string) bool {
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
