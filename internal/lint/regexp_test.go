package lint

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

// Package-level variables must use lazy.Regexp instead of regexp.MustCompile, which would slow down the startup of
// every process.
func TestRegexpsAreLazy(t *testing.T) {
	for _, s := range parseSources(t) {
		for _, d := range s.Decls {
			if variables, ok := d.(*ast.GenDecl); ok && !s.test {
				for _, call := range findCalls(variables, "regexp.MustCompile") {
					t.Errorf("%v: compiled at the start of each process <- use lazy.Regexp", fset.Position(call.Pos()))
				}
			}
		}
	}
}

// Every literal pattern passed to lazy.Regexp must compile. An invalid pattern would otherwise panic only on first
// use, possibly in a rare code path.
func TestLazyRegexpsCompile(t *testing.T) {
	compiled := 0
	for _, s := range parseSources(t) {
		for _, call := range findCalls(s.File, "lazy.Regexp") {
			expr, err := types.Eval(fset, nil, token.NoPos, formatNode(call.Args[0]))
			if err != nil {
				continue // the pattern refers to identifiers, so only its package can test it
			}
			if _, err := regexp.Compile(constant.StringVal(expr.Value)); err != nil {
				t.Errorf("%v: %v", fset.Position(call.Pos()), err)
			}
			compiled++
		}
	}
	if compiled == 0 {
		t.Error("no expression was found")
	}
}

// findCalls returns all calls within node to the given package-qualified function.
func findCalls(node ast.Node, function string) (calls []*ast.CallExpr) {
	for n := range ast.Preorder(node) {
		if call, ok := n.(*ast.CallExpr); ok {
			if name, ok := call.Fun.(*ast.SelectorExpr); ok && formatNode(name) == function {
				calls = append(calls, call)
			}
		}
	}
	return calls
}
