package lint

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

var systems = flag.String("systems", "", "operating systems for which to type-check the module, tests included: darwin,windows")

// The default build compiles on other systems. This only checks types, since
// compiling all libraries again takes minutes.
func TestOtherSystems(t *testing.T) {
	if *systems == "" {
		t.Skip("it is slow: go test ./internal/lint -systems darwin,windows")
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	for system := range strings.SplitSeq(*systems, ",") {
		loaded, err := packages.Load(&packages.Config{
			Mode: packages.NeedName | packages.NeedFiles | packages.NeedCompiledGoFiles | packages.NeedImports |
				packages.NeedDeps | packages.NeedTypes | packages.NeedTypesSizes | packages.NeedSyntax,
			Dir:   root,
			Env:   append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"),
			Tests: true,

			ParseFile: parseForTypes(root),
		}, "./...")
		if err != nil {
			t.Fatal(err)
		}
		if len(loaded) == 0 {
			t.Errorf("%s: no packages", system)
		}
		for _, p := range loaded {
			for _, err := range p.Errors {
				t.Errorf("%s: %v", system, err)
			}
		}
	}
}

// parseForTypes returns a parser that empties the functions of libraries, since checking those takes
// most of the time. That causes errors only in the libraries, and leaves their types as they are.
func parseForTypes(root string) func(*token.FileSet, string, []byte) (*ast.File, error) {
	return func(files *token.FileSet, name string, text []byte) (*ast.File, error) {
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return file, err
		}
		isOurs := strings.HasPrefix(name, root+string(filepath.Separator))
		if isOurs || file.Name.Name == "main" { // the main file of a test is in Go's cache
			return file, nil
		}
		for _, declaration := range file.Decls {
			if function, ok := declaration.(*ast.FuncDecl); ok && function.Body != nil {
				function.Body.List = nil
			}
		}
		return file, nil
	}
}
