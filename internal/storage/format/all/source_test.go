package all

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const formatPackage = "github.com/shardfeed/shardfeed/internal/storage/format"

// parseGoFiles parses the Go files that match pattern, and returns them keyed by path. It selects only test files if
// tests is true, and only non-test files otherwise.
func parseGoFiles(t *testing.T, pattern string, tests bool) map[string]*ast.File {
	t.Helper()
	names, _ := filepath.Glob(pattern)
	files := map[string]*ast.File{}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") != tests {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = f
	}
	return files
}

// formatImports returns the subpackages of package format that f imports, as a map from import name to directory.
func formatImports(f *ast.File) map[string]string {
	dirs := map[string]string{}
	for _, i := range f.Imports {
		if dir, ok := strings.CutPrefix(strings.Trim(i.Path.Value, `"`), formatPackage+"/"); ok {
			name := path.Base(dir)
			if i.Name != nil {
				name = i.Name.Name
			}
			dirs[name] = dir
		}
	}
	return dirs
}

// formatRef identifies the declaration of a file format, such as csv.Format, by its package directory and name.
type formatRef struct{ dir, name string }

// resolveFormatRef resolves an expression in f, such as csv.Format, to a formatRef. It returns the zero value if e
// does not refer to a subpackage of package format.
func resolveFormatRef(f *ast.File, e ast.Expr) formatRef {
	pkg, name, _ := strings.Cut(strings.Trim(types.ExprString(e), "&()"), ".")
	if dir := formatImports(f)[pkg]; dir != "" {
		return formatRef{dir, name}
	}
	return formatRef{}
}

// registeredFormats parses all.go and returns the formats that are registered there.
func registeredFormats(t *testing.T) (all []formatRef) {
	f := parseGoFiles(t, "all.go", false)["all.go"]
	for n := range ast.Preorder(f) {
		if list, ok := n.(*ast.CompositeLit); ok {
			for _, e := range list.Elts {
				all = append(all, resolveFormatRef(f, e))
			}
		}
	}
	if len(all) != len(Formats())+len(Fallbacks()) {
		t.Fatalf("all.go names %d formats, and the lists have %d", len(all), len(Formats())+len(Fallbacks()))
	}
	return all
}

func TestEveryFormatHasConformanceAndFuzzTests(t *testing.T) {
	for _, v := range registeredFormats(t) {
		var runs, fuzzes bool
		for _, f := range parseGoFiles(t, filepath.Join("../conformance", v.dir+"_*.go"), true) {
			for n := range ast.Preorder(f) {
				switch n := n.(type) {
				case *ast.CallExpr:
					runs = runs || types.ExprString(n.Fun) == "formattest.Run" && resolveFormatRef(f, n.Args[1]) == v
				case *ast.FuncDecl:
					fuzzes = fuzzes || strings.HasPrefix(n.Name.Name, "Fuzz")
				}
			}
		}
		if !runs || !fuzzes {
			t.Errorf("%s.%s isn't tested <- call formattest.Run(t, %[1]s.%[2]s, ...) and formattest.Fuzz in conformance/%[1]s_test.go", v.dir, v.name)
		}
	}
}

// TestVersionsIncludeImportedFormats checks that a format that imports another format also uses that format's
// Version. Otherwise, a fix in the imported format would not invalidate the importer's cache entries.
func TestVersionsIncludeImportedFormats(t *testing.T) {
	dirs := map[string]bool{}
	for _, v := range registeredFormats(t) {
		dirs[v.dir] = true
	}
	for dir := range dirs {
		imported, counted := map[string]bool{}, map[string]bool{}
		for _, f := range parseGoFiles(t, filepath.Join("..", dir, "*.go"), false) {
			for _, other := range formatImports(f) {
				imported[other] = dirs[other]
			}
			for n := range ast.Preorder(f) {
				if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Version" {
					counted[resolveFormatRef(f, s).dir] = true
				}
			}
		}
		for other, isFormat := range imported {
			if isFormat && !counted[other] {
				t.Errorf("package %s imports %s <- add %[2]s.Version to its Version", dir, other)
			}
		}
	}
}

// nameLike matches expressions that may evaluate to a format name.
var nameLike = regexp.MustCompile(`(?i)(\.name|format|kind)$`)

// findFormatComparisons returns the expressions in f that compare a value with a specific file format or its name,
// such as x == csv.Format.
func findFormatComparisons(f *ast.File, formats []formatRef) (found []string) {
	isName := func(e ast.Expr) bool {
		name, err := strconv.Unquote(types.ExprString(e))
		return err == nil && Lookup(name) != nil
	}
	isFormat := func(e ast.Expr) bool {
		v := resolveFormatRef(f, e)
		v.name = strings.TrimSuffix(v.name, ".Name")
		call, _ := e.(*ast.CallExpr)
		return slices.Contains(formats, v) || call != nil && resolveFormatRef(f, call.Fun) == formatRef{"all", "Lookup"} && isName(call.Args[0])
	}
	compare := func(a, b ast.Expr) {
		if isFormat(b) || isName(b) && nameLike.MatchString(types.ExprString(a)) {
			found = append(found, types.ExprString(a)+" == "+types.ExprString(b))
		}
	}
	for n := range ast.Preorder(f) {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			if n.Op == token.EQL || n.Op == token.NEQ {
				compare(n.X, n.Y)
				compare(n.Y, n.X)
			}
		case *ast.SwitchStmt:
			for _, clause := range n.Body.List {
				for _, e := range clause.(*ast.CaseClause).List {
					if n.Tag != nil {
						compare(n.Tag, e)
					}
				}
			}
		case *ast.CallExpr:
			if types.ExprString(n.Fun) != "slices.Contains" {
				continue
			}
			if list, ok := n.Args[0].(*ast.CompositeLit); ok {
				for _, e := range list.Elts {
					compare(n.Args[1], e)
				}
			}
		}
	}
	return found
}

// TestNoPackageSpecialCasesAFormat checks that no code compares a format with a specific one, such as csv.Format,
// instead of using the fields of format.Format. It scans only packages under shards, since no other package can
// import the formats.
func TestNoPackageSpecialCasesAFormat(t *testing.T) {
	formats, files := registeredFormats(t), 0
	for _, pattern := range []string{"../../*.go", "../../*/*.go", "../*/*.go"} {
		for name, f := range parseGoFiles(t, pattern, false) {
			files++
			for _, found := range findFormatComparisons(f, formats) {
				t.Errorf("%s: %s <- ask a field of format.Format, or add one", name, found)
			}
		}
	}
	if files < 100 {
		t.Errorf("only %d files were found", files)
	}
}

func TestFindFormatComparisons(t *testing.T) {
	for code, want := range map[string]int{
		`_ = d.format.Name == "csv"`:                          1,
		`_ = "parquet" != x.Format`:                           1,
		`_ = f == csv.Format`:                                 1,
		`_ = f == all.Lookup("mds")`:                          1,
		`_ = kind == csv.Format.Name`:                         1,
		`switch f.Name { case "jsonl", "mds": }`:              2,
		`_ = slices.Contains([]string{"idx", "mds"}, f.Name)`: 2,
		`_ = f == nil || f.Name == other.Name || f.Folder`:    0,
	} {
		source := fmt.Sprintf("package p\nimport (%q; %q)\nfunc _() { %s }", formatPackage+"/csv", formatPackage+"/all", code)
		f, err := parser.ParseFile(token.NewFileSet(), "", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if found := findFormatComparisons(f, registeredFormats(t)); len(found) != want {
			t.Errorf("%s: found %q, want %d", code, found, want)
		}
	}
}
