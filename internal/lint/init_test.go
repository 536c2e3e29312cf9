package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strings"
	"testing"
)

// cloudGuards keeps tests away from real clouds and metadata servers. It must do so before any test runs, and only
// tests import it.
const cloudGuards = "internal/storage/source/sourcetest/clouds.go"

// A variable that another package sets at startup hides a dependency from the compiler and from the import policy.
func TestInitSetsNoVariableOfAnotherPackage(t *testing.T) {
	for _, s := range parseSources(t) {
		if s.test || s.path == cloudGuards {
			continue
		}
		for _, variable := range importedVariablesSetAtStartup(s.File) {
			t.Errorf("%v: %s is set at startup <- move the code to where its caller can import it, or see internal/handle",
				fset.Position(variable.Pos()), formatNode(variable))
		}
	}
}

func TestFindsImportedVariablesSetAtStartup(t *testing.T) {
	const text = `package p
import ("a/hooks"; other "a/b"; "a/versioned/v2")
func init() { hooks.A, own.B = f, g; other.C[0].D = 1; versioned.E++; own = hooks.F }
var _ = func() int { hooks.G = f; return 0 }()
var later = func() { hooks.H = f }
func f() { hooks.I = nil }
`
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", text, 0)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, variable := range importedVariablesSetAtStartup(file) {
		got = append(got, variable.Sel.Name)
	}
	if want := []string{"A", "C", "E", "G"}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

// importedVariablesSetAtStartup returns the variables of other packages that the startup code in file assigns to.
func importedVariablesSetAtStartup(file *ast.File) (variables []*ast.SelectorExpr) {
	isPackage := map[string]bool{}
	for _, i := range file.Imports {
		dir := strings.Trim(i.Path.Value, `"`)
		if base := path.Base(dir); strings.TrimRight(base, "0123456789") == "v" {
			dir = path.Dir(dir)
		}
		if i.Name != nil {
			dir = i.Name.Name
		}
		isPackage[path.Base(dir)] = true
	}
	for _, body := range startupCode(file) {
		for node := range ast.Preorder(body) {
			var targets []ast.Expr
			switch node := node.(type) {
			case *ast.AssignStmt:
				targets = node.Lhs
			case *ast.IncDecStmt:
				targets = []ast.Expr{node.X}
			}
			for _, target := range targets {
				if variable := firstSelector(target); variable != nil && isPackage[formatNode(variable.X)] {
					variables = append(variables, variable)
				}
			}
		}
	}
	return variables
}

// startupCode returns the bodies of the init functions in file, and of the function literals that its package variables
// call for their values.
func startupCode(file *ast.File) (bodies []*ast.BlockStmt) {
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			if function.Name.Name == "init" && function.Recv == nil {
				bodies = append(bodies, function.Body)
			}
			continue
		}
		ast.Inspect(declaration, func(node ast.Node) bool {
			if call, ok := node.(*ast.CallExpr); ok {
				if literal, ok := call.Fun.(*ast.FuncLit); ok {
					bodies = append(bodies, literal.Body)
				}
			}
			_, isLiteral := node.(*ast.FuncLit)
			return !isLiteral
		})
	}
	return bodies
}

// firstSelector returns the a.b of an expression such as *a.b[i].c, or nil if it does not begin with a selector.
func firstSelector(target ast.Expr) (first *ast.SelectorExpr) {
	for {
		switch outer := ast.Unparen(target).(type) {
		case *ast.SelectorExpr:
			first, target = outer, outer.X
		case *ast.IndexExpr:
			target = outer.X
		case *ast.StarExpr:
			target = outer.X
		default:
			return first
		}
	}
}
