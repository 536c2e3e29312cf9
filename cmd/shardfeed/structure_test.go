package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const internalPath = "github.com/shardfeed/shardfeed/cmd/shardfeed/internal/"

// parsePackages parses all non-test Go files under the current directory, ignoring build constraints. It returns the
// files grouped by directory.
func parsePackages(t *testing.T, fset *token.FileSet) map[string][]*ast.File {
	packages := map[string][]*ast.File{}
	err := filepath.WalkDir(".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
		dir := filepath.ToSlash(filepath.Dir(name))
		packages[dir] = append(packages[dir], file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return packages
}

// importedInternalDirs returns the set of directories directly under cmd/shardfeed/internal that contain a package
// imported by files.
func importedInternalDirs(files []*ast.File) map[string]bool {
	folders := map[string]bool{}
	for _, file := range files {
		for _, spec := range file.Imports {
			if path, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), internalPath); ok {
				folder, _, _ := strings.Cut(path, "/")
				folders[folder] = true
			}
		}
	}
	return folders
}

// Subcommand packages must not import each other. The one exception is train, which uses launch to start its ranks.
func TestCommandsAreIndependent(t *testing.T) {
	t.Parallel()
	packages := parsePackages(t, token.NewFileSet())
	commands := importedInternalDirs(packages["."])
	delete(commands, "cli")
	if !commands["train"] {
		t.Fatalf("main imports %v, which can't be all commands", commands)
	}
	delete(packages, ".")
	for dir, files := range packages {
		own := strings.Split(dir, "/")[1]
		for other := range importedInternalDirs(files) {
			if commands[other] && other != own && (own != "train" || other != "launch") {
				t.Errorf("%s imports the command %s <- move what they share to cli, input or a new package", dir, other)
			}
		}
	}
}

func TestNoMutableGlobals(t *testing.T) {
	t.Parallel()
	fset := token.NewFileSet()
	for _, files := range parsePackages(t, fset) {
		for _, pos := range findGlobalState(fset, files) {
			t.Errorf("%v: global state <- pass a value to the functions that need it", fset.Position(pos))
		}
	}
}

func TestFindGlobalState(t *testing.T) {
	t.Parallel()
	const header = `package p; import ("flag"; "os"; "sync"); var n = 1; var m = map[int]struct{ x []int }{}; `
	for code, want := range map[string]int{
		"func f() int { n := n; n++; return n + len(m[0].x) }": 0,
		"func f() { n = 2 }":                                1,
		"func f() { flag.Visit(func() { n++ }) }":           1,
		"func f() { m[0].x[1] += 2 }":                       1,
		"func f() { delete(m, 0); clear(m) }":               2,
		`func f() { flag.IntVar(&n, "n", 0, "") }`:          1,
		"func f() { os.Stderr = nil }":                      1,
		"var mu sync.Mutex":                                 1,
		"\n//go:embed a\nvar s string":                      0,
		"\n//go:embed a\nvar s string; func f() { s = `` }": 1,
		"func init() {}":                                    1,
		"func f() {}; func f() { n = 2 } // by tags":        1,
	} {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, "p.go", header+code, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if got := findGlobalState(fset, []*ast.File{file}); len(got) != want {
			t.Errorf("%s: %d findings, want %d", code, len(got), want)
		}
	}
}

// findGlobalState returns the positions of init functions, package-level variables without an initializer, and code
// that modifies a package-level variable or takes its address.
func findGlobalState(fset *token.FileSet, files []*ast.File) (found []token.Pos) {
	// The type checker resolves names even though it cannot load the imports.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Defs: map[*ast.Ident]types.Object{}}
	pkg, _ := (&types.Config{Error: func(error) {}}).Check("", fset, files, info)
	isGlobal := func(object types.Object) bool {
		_, isImport := object.(*types.PkgName)
		_, isVar := object.(*types.Var)
		return isImport || isVar && object.Parent() == pkg.Scope()
	}
	var changes func(ast.Expr)
	changes = func(target ast.Expr) {
		switch e := ast.Unparen(target).(type) {
		case *ast.SelectorExpr:
			changes(e.X)
		case *ast.IndexExpr:
			changes(e.X)
		case *ast.StarExpr:
			changes(e.X)
		case *ast.Ident:
			if isGlobal(info.Uses[e]) {
				found = append(found, e.Pos())
			}
		}
	}
	visit := func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			if n.Name.Name == "init" && n.Recv == nil {
				found = append(found, n.Pos())
			}
		case *ast.GenDecl: // the compiler initializes a variable with an embedded file
			return n.Doc == nil || !strings.HasPrefix(n.Doc.List[len(n.Doc.List)-1].Text, "//go:embed ")
		case *ast.ValueSpec:
			if n.Values == nil && isGlobal(info.Defs[n.Names[0]]) {
				found = append(found, n.Pos())
			}
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				changes(target)
			}
		case *ast.IncDecStmt:
			changes(n.X)
		case *ast.UnaryExpr:
			if n.Op == token.AND {
				changes(n.X)
			}
		case *ast.CallExpr:
			if slices.Contains([]string{"clear", "copy", "delete"}, types.ExprString(n.Fun)) {
				changes(n.Args[0])
			}
		}
		return true
	}
	for _, file := range files {
		ast.Inspect(file, visit)
	}
	return found
}
