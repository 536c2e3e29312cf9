package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var repository = os.DirFS(filepath.Join("..", ".."))

// readFiles returns the contents of the repository's files with the given extensions, keyed by path. It skips test
// data, virtual environments, and hidden directories other than .github.
func readFiles(t *testing.T, extensions ...string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && name != ".github" && strings.HasPrefix(d.Name(), ".")
		if d.IsDir() && (hidden || d.Name() == "testdata" || d.Name() == "site-packages") {
			return fs.SkipDir
		}
		if d.IsDir() || !slices.Contains(extensions, path.Ext(name)) {
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		texts[name] = string(text)
		return err
	})
	if err != nil || len(texts) == 0 {
		t.Fatalf("no files with the extensions %q: %v", extensions, err)
	}
	return texts
}

// Every Go snippet in a Markdown page must be an excerpt from a compiled source file. An HTML comment above the
// snippet specifies the file.
func TestGoSnippetsInDocsMatchSource(t *testing.T) {
	program := regexp.MustCompile("(?s)(?:<!-- ([^ ]*) -->\n)?```go\n(.*?)```")
	for page, text := range readFiles(t, ".md") {
		for _, p := range program.FindAllStringSubmatch(text, -1) {
			source, err := fs.ReadFile(repository, p[1])
			if err != nil {
				t.Errorf("%s: a program without a source <- put a comment above it that names a compiled file: %v", page, err)
			} else if !strings.Contains(unindent(string(source)), unindent(p[2])) {
				t.Errorf("%s: the program differs from %s <- copy it from there:\n%s", page, p[1], p[2])
			}
		}
	}
}

var (
	fencedCode  = regexp.MustCompile("(?s)```.*?```")
	inlineCode  = regexp.MustCompile("`[^`\n]*`")
	linkTarget  = regexp.MustCompile(`\]\(([^)]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

// link is the target of a Markdown link within the repository. The anchor may be empty.
type link struct{ file, anchor string }

func extractLinks(page, text string) (links []link) {
	prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(text, ""), "")
	for _, match := range linkTarget.FindAllStringSubmatch(prose, -1) {
		file, anchor, _ := strings.Cut(match[1], "#")
		switch {
		case strings.Contains(file, ":"): // a URL
		case file == "":
			links = append(links, link{page, anchor})
		default:
			links = append(links, link{path.Join(path.Dir(page), file), anchor})
		}
	}
	return links
}

// headingAnchors returns the anchors that GitHub generates for the headings in a Markdown page.
func headingAnchors(text string) (anchors []string) {
	for _, match := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(text, ""), -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(match[1]), "")
		anchors = append(anchors, strings.ReplaceAll(words, " ", "-"))
	}
	return anchors
}

func TestMarkdownLinksResolve(t *testing.T) {
	pages := readFiles(t, ".md")
	const gatePage = ".ci/README.md" // readFiles omits hidden folders
	gateText, err := fs.ReadFile(repository, gatePage)
	if err != nil {
		t.Fatal(err)
	}
	pages[gatePage] = string(gateText)
	for page, text := range pages {
		for _, l := range extractLinks(page, text) {
			if _, err := fs.Stat(repository, l.file); err != nil {
				t.Errorf("%s: a broken link: %v", page, err)
			} else if anchors := headingAnchors(pages[l.file]); l.anchor != "" && !slices.Contains(anchors, l.anchor) {
				t.Errorf("%s: %s has no heading #%s <- use one of %q", page, l.file, l.anchor, anchors)
			}
		}
	}
}

func TestTableOfContentsListsEveryPage(t *testing.T) {
	const contents = "docs/README.md"
	pages := readFiles(t, ".md")
	listed := extractLinks(contents, pages[contents])
	for page := range pages {
		if strings.HasPrefix(page, "docs/") && page != contents && !slices.Contains(listed, link{file: page}) {
			t.Errorf("%s isn't in the contents <- link to it from %s", page, contents)
		}
	}
}

// Every docs/ page that is mentioned in a Go, Python or Markdown file must exist.
func TestReferencedDocPagesExist(t *testing.T) {
	named := regexp.MustCompile(`\bdocs/[\w/-]+\.md`)
	for file, text := range readFiles(t, ".go", ".py", ".md") {
		for _, page := range named.FindAllString(text, -1) {
			if _, err := fs.Stat(repository, page); err != nil {
				t.Errorf("%s names a page that doesn't exist: %v", file, err)
			}
		}
	}
}

// unindent removes leading and trailing whitespace from each line.
func unindent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimSpace(line) + "\n")
	}
	return b.String()
}

// The embed and ddp examples must stay within their line limits. Error-handling blocks are not counted.
func TestExamplesStayShort(t *testing.T) {
	for name, limit := range map[string]int{"embed": 12, "ddp": 30} {
		f, err := parser.ParseFile(fset, filepath.Join("..", "..", "examples", name, "main.go"), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		lines := 0
		for _, d := range f.Decls {
			if d, ok := d.(*ast.FuncDecl); ok {
				lines += countLines(d.Body) - 2 // the braces
				ast.Inspect(d.Body, func(n ast.Node) bool {
					if s, ok := n.(*ast.IfStmt); ok && strings.HasPrefix(formatNode(s.Cond), "err != nil") {
						lines -= countLines(s)
						return false
					}
					return true
				})
			}
		}
		if lines > limit {
			t.Errorf("examples/%s has %d lines of body, the limit is %d", name, lines, limit)
		}
	}
}

func countLines(n ast.Node) int {
	line := func(p token.Pos) int { return fset.Position(p).Line }
	return line(n.End()) - line(n.Pos()) + 1
}
