package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every Go program in the README and in docs is a part of a compiled file, which
// a comment above it names.
func TestDocs(t *testing.T) {
	root := filepath.Join("..", "..")
	pages, err := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("no pages in docs: %v", err)
	}
	program := regexp.MustCompile("(?s)(?:<!-- ([^ ]*) -->\n)?```go\n(.*?)```")
	link := regexp.MustCompile(`\]\(([^)#:]+)(?:#[^)]*)?\)`)
	for _, page := range append(pages, filepath.Join(root, "README.md"), filepath.Join(root, "CONTRIBUTING.md")) {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range program.FindAllStringSubmatch(string(text), -1) {
			source, err := os.ReadFile(filepath.Join(root, p[1]))
			if err != nil {
				t.Errorf("%s: a program without a source <- put a comment above it that names a compiled file: %v", page, err)
			} else if !strings.Contains(unindent(string(source)), unindent(p[2])) {
				t.Errorf("%s: the program differs from %s <- copy it from there:\n%s", page, p[1], p[2])
			}
		}
		for _, l := range link.FindAllStringSubmatch(program.ReplaceAllString(string(text), ""), -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), l[1])); err != nil {
				t.Errorf("%s: a broken link: %v", page, err)
			}
		}
	}
}

// unindent removes the space around each line.
func unindent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimSpace(line) + "\n")
	}
	return b.String()
}

// The examples stay short. Blocks that only return an error don't count.
func TestShortExamples(t *testing.T) {
	for name, limit := range map[string]int{"embed": 12, "ddp": 30} {
		f, err := parser.ParseFile(fset, filepath.Join("..", "..", "examples", name, "main.go"), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		lines := 0
		for _, d := range f.Decls {
			if d, ok := d.(*ast.FuncDecl); ok {
				lines += linesOf(d.Body) - 2 // the braces
				ast.Inspect(d.Body, func(n ast.Node) bool {
					if s, ok := n.(*ast.IfStmt); ok && strings.HasPrefix(render(s.Cond), "err != nil") {
						lines -= linesOf(s)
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

func linesOf(n ast.Node) int {
	line := func(p token.Pos) int { return fset.Position(p).Line }
	return line(n.End()) - line(n.Pos()) + 1
}
