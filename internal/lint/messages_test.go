package lint

// This file checks that the product still has each message that the troubleshooting page quotes.
//
// A template is a string from the source in which each formatted value is replaced by "...". Literals that are
// concatenated form one template. A quote is current if a single template contains it.

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// anyValue stands for a formatted value, in both quotes and templates.
const anyValue = "..."

var (
	// These match directories whose messages users never see, such as pinned/internal/devicetest.
	developerTools = regexp.MustCompile(`^(bench/\w+|examples|release|python/tests|internal/(testsupport|cudasim|bench/workload))/`)
	testHelpers    = regexp.MustCompile(`/(testimages|toy|\w+test)/`)
	// formatVerb matches a verb of Go's fmt or of Python's % operator.
	formatVerb   = regexp.MustCompile(`%[-+#.*\d\[\]]*[a-zA-Z]`)
	fStringField = regexp.MustCompile(`\{[^{}]*\}`)
	// pythonToken matches a comment, a string, a name, or any other character except a space.
	// For a string, the two groups are its prefix and its text with the quotation marks.
	pythonToken = regexp.MustCompile(
		`(?s)#[^\n]*|([a-zA-Z]{0,2})(""".*?"""|'''.*?'''|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')|\w+|[^ ]`)
	pythonEscapes = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\'`, `'`)
)

func TestTroubleshootingMessagesExistInSource(t *testing.T) {
	const page = "docs/reference/troubleshooting.md"
	quotes := quotedMessages(readFiles(t, ".md")[page])
	if len(quotes) == 0 {
		t.Fatalf("%s quotes no messages", page)
	}
	for _, quote := range staleQuotes(t, quotes, readFiles(t, ".go", ".py")) {
		t.Errorf("%s: no message contains %q <- quote its current text, with ... for each value", page, quote)
	}
}

func TestStaleQuotesDetectsRemovedMessages(t *testing.T) {
	files := map[string]string{
		"shards/open.go": `package shards
// "in a Go comment"
var a = fmt.Errorf("file %q has " +
	"%d rows", name, rows)
var b = "cannot " + verb + " the file"`,
		"python/shardfeed/worker.py": `def fail():
    """in a docstring"""
    # "in a Python comment"
    raise OSError(
        f"Worker #{worker['id']} was "  # it's split
        'killed by "signal 9"', "twice"
    )
`,
		"cmd/doctor/selftest/gpu.go":          `package selftest; const a = "in doctor"`,
		"shards/open_test.go":                 `package shards; const a = "in a test"`,
		"python/tests/test_worker.py":         `a = "in a test"`,
		"pinned/internal/devicetest/suite.go": `package devicetest; const a = "in a helper"`,
		"internal/testsupport/long/on.go":     `package long; const a = "in a helper"`,
	}
	current := []string{"in doctor", "file ... has ... rows", "cannot ... the file", `Worker #... was killed by "signal 9"`}
	gone := []string{
		"removed", "file ... has ... columns", "file ... rows", `"signal 9"twice`,
		"in a Go comment", "in a Python comment", "in a docstring", "in a test", "in a helper",
	}
	page := "| `" + strings.Join(slices.Concat(current, gone), "`, `") + "` | Set `skip_bad`. |\n" +
		"After `a message in prose`, run `shardfeed verify PATH`.\n"
	want := append(gone, "a message in prose")
	if got := staleQuotes(t, quotedMessages(page), files); !slices.Equal(got, want) {
		t.Errorf("the stale quotes are %q, want %q", got, want)
	}
}

// quotedMessages returns the messages that a page quotes. These are all code spans in the first column of a
// table, and any other code span of three or more words that is not a shardfeed command.
func quotedMessages(page string) (quotes []string) {
	for line := range strings.Lines(page) {
		for _, span := range inlineCode.FindAllStringIndex(line, -1) {
			before := line[:span[0]]
			text := strings.Trim(line[span[0]:span[1]], "`")
			inFirstColumn := strings.LastIndex(before, "|") == 0
			isPhrase := len(strings.Fields(text)) >= 3 && !strings.HasPrefix(text, "shardfeed ")
			if inFirstColumn || isPhrase {
				quotes = append(quotes, text)
			}
		}
	}
	return quotes
}

// isUserFacing reports whether the messages in the named source file can be shown to users. It is false for tests,
// test helpers and developer tools.
func isUserFacing(name string) bool {
	if strings.HasSuffix(name, "_test.go") || developerTools.MatchString(name) {
		return false
	}
	isPartOfDoctor := strings.Contains(name, "/doctor/selftest/")
	return isPartOfDoctor || !testHelpers.MatchString(name)
}

// staleQuotes returns the quoted messages that no longer appear in any user-facing source file. files maps paths to
// source code.
func staleQuotes(t *testing.T, quotes []string, files map[string]string) (stale []string) {
	t.Helper()
	var templates []string
	for name, code := range files {
		if !isUserFacing(name) {
			continue
		}
		if path.Ext(name) == ".go" {
			templates = append(templates, goTemplates(t, name, code)...)
		} else {
			templates = append(templates, pythonTemplates(code)...)
		}
	}
	// A quote has no newline, so it cannot span two templates.
	all := formatVerb.ReplaceAllString(strings.Join(templates, "\n"), anyValue)
	for _, quote := range quotes {
		if !strings.Contains(all, quote) {
			stale = append(stale, quote)
		}
	}
	return stale
}

// goTemplates returns the text of each string literal and each concatenation in a Go file.
func goTemplates(t *testing.T, name, code string) (templates []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), name, code, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		if text := goTemplate(node); text != anyValue {
			templates = append(templates, text)
		}
	}
	return templates
}

// goTemplate returns the text of a string literal or a concatenation, and anyValue for any other node.
func goTemplate(node ast.Node) string {
	switch node := node.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(node.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		if node.Op == token.ADD {
			return goTemplate(node.X) + goTemplate(node.Y)
		}
	}
	return anyValue
}

// pythonTemplates returns the strings in a Python file, except docstrings. It joins adjacent literals, as Python does.
func pythonTemplates(code string) (templates []string) {
	openBrackets := 0
	startsStatement, followsString := true, false
	for _, match := range pythonToken.FindAllStringSubmatch(code, -1) {
		word, prefix, literal := match[0], match[1], match[2]
		continuesLine := word == "\n" && openBrackets > 0
		isDocstring := literal != "" && startsStatement
		switch {
		case word[0] == '#', continuesLine, isDocstring:
			continue
		case literal != "" && followsString:
			templates[len(templates)-1] += pythonTemplate(prefix, literal)
		case literal != "":
			templates = append(templates, pythonTemplate(prefix, literal))
		case strings.ContainsAny(word, "([{"):
			openBrackets++
		case strings.ContainsAny(word, ")]}"):
			openBrackets--
		}
		startsStatement = word == "\n"
		followsString = literal != ""
	}
	return templates
}

// pythonTemplate returns the text of one Python string literal, given its prefix, such as "f".
func pythonTemplate(prefix, literal string) string {
	text := pythonEscapes.Replace(literal[1 : len(literal)-1])
	if strings.Contains(prefix, "f") {
		return fStringField.ReplaceAllString(text, anyValue)
	}
	return text
}
