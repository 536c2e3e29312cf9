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

// The module must type-check for each operating system in the -systems flag. The test does not run a full build,
// because recompiling all dependencies takes minutes.
func TestTypeChecksOnOtherSystems(t *testing.T) {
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

// parseForTypes returns a parser that strips function bodies from dependencies, because type-checking those bodies
// would take most of the time. The resulting errors are confined to the dependencies, and do not affect their types.
func parseForTypes(root string) func(*token.FileSet, string, []byte) (*ast.File, error) {
	return func(files *token.FileSet, name string, text []byte) (*ast.File, error) {
		file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
		if err != nil {
			return file, err
		}
		isOurs := strings.HasPrefix(name, root+string(filepath.Separator))
		if isOurs || file.Name.Name == "main" { // a test's generated main file is in the build cache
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
