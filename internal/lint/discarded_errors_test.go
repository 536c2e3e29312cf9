package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Only "does not exist" means that a file is absent. Code that passes over another error of a listing, stat, read or sync
// may silently return wrong rows, so it must say why that is harmless. The test in this file finds such code.

// fileAccess matches the calls that access storage. Functions of this module that make such a call and return an error
// count too. A name that starts with a dot is a method.
var fileAccess = regexp.MustCompile(`^(os\.(Stat|Lstat|ReadDir|ReadFile|Open|OpenFile|Readlink)|filepath\.(Glob|EvalSymlinks|Walk|WalkDir)|` +
	`fs\.(Stat|ReadDir|ReadFile|Glob|WalkDir)|\.(Stat|Info|ReadDir|Readdir|Readdirnames|ReadAt|Sibling|Sync))$`)

// mayDiscardErrors lists the directories and files in which no failed file access can change rows, warnings or the state of a job.
var mayDiscardErrors = map[string]string{
	"bench":              "it only measures",
	"internal/measuring": "it only measures", "cmd/shardfeed/internal/bench": "it only measures",
	"examples": "they are short on purpose", "internal/testsupport": "it serves tests", "internal/cudasim": "it serves tests",
	"internal/platform": "it inspects the machine", "internal/waiting": "it inspects the machine", "pinned": "it inspects the machine",
	"trainer/ranks": "it inspects the machine", "cmd/shardfeed/internal/doctor": "it inspects the machine",
	"internal/files/cachedir": "the cache is verified when it is read", "internal/storage/cache/filecopy": "the original is read instead",
	"internal/engine/groups": "it caches what can be computed again", "cmd/shardfeed/internal/mnist": "it caches what can be computed again",
	"internal/storage/cache/related.go": "it only reuses other cache entries", "cmd/shardfeed/internal/cache": "it only lists and removes the cache",
	"internal/storage/source/header_cache.go": "the file is read instead", "internal/storage/source/listing_cache.go": "the server is asked instead",
}

// mentionsErrors matches a doc comment that says what its function does if a file cannot be accessed.
var mentionsErrors = regexp.MustCompile(`(?i)ignor\w+ (\w+ )?errors|errors are ignored|problems|after an error|unreadable|inaccessible|` +
	`(cannot|can't) be read|reading\s+fails|readable`)

func TestDiscardedErrorsHaveAReason(t *testing.T) {
	sources := slices.DeleteFunc(parseSources(t), func(s sourceFile) bool { return s.test })
	accessors := findAccessors(sources)
	for _, s := range sources {
		if isExemptFromErrors(s.path) {
			continue
		}
		for _, call := range unexplainedDiscards(s, accessors) {
			t.Errorf("%s: the error of %s is discarded, or only compared <- return or report every error except \"does not exist\" "+
				"(see fault.IsStorageFailure), or say in a comment on that line why it is harmless", fset.Position(call.Pos()), calleeName(s, call))
		}
	}
}

func TestDiscardedErrorsAreFound(t *testing.T) {
	for body, want := range map[string]int{
		"entries, _ := os.ReadDir(dir)":                                            1,
		"entries, _ := os.ReadDir(dir) // the directory is only a cache":           0,
		"if _, err := os.Stat(dir); err != nil {\nreturn nil\n}":                   1,
		"if _, err := os.Stat(dir); err != nil {\nreturn err\n}":                   0,
		"_, err := os.Stat(dir)\nok = errors.Is(err, x)\n_, err = g()\nreturn err": 1,
		"if ok {\n_, err = os.Stat(dir)\n} else {\nerr = g()\n}\nreturn err":       0,
		"file.Sync()":            1,
		"if list(dir) == nil {}": 1,
	} {
		text := "package p\nimport \"os\"\nfunc list(dir string) error { _, err := os.ReadDir(dir); return err }\nfunc f() error {\n" + body + "\n}"
		file, err := parser.ParseFile(fset, "p/p.go", text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		s := sourceFile{path: "p/p.go", pkg: "p", File: file}
		if got := len(unexplainedDiscards(s, findAccessors([]sourceFile{s}))); got != want {
			t.Errorf("found %d discarded errors, want %d, in:\n%s", got, want, body)
		}
	}
}

func isExemptFromErrors(file string) bool {
	for dir := file; dir != "."; dir = path.Dir(dir) {
		if mayDiscardErrors[dir] != "" || strings.HasSuffix(dir, "test") {
			return true
		}
	}
	return false
}

// calleeName returns "os.Stat" for a function of another module, "directory.Name" for one of this module, and ".Name"
// for a method.
func calleeName(s sourceFile, call *ast.CallExpr) string {
	switch callee := call.Fun.(type) {
	case *ast.Ident:
		return s.pkg + "." + callee.Name
	case *ast.SelectorExpr:
		owner, _ := callee.X.(*ast.Ident)
		for _, imported := range s.imports() {
			if owner == nil || path.Base(imported) != owner.Name {
				continue
			}
			if dir, isOurs := strings.CutPrefix(imported, module); isOurs {
				return dir + "." + callee.Sel.Name
			}
			return owner.Name + "." + callee.Sel.Name
		}
		return "." + callee.Sel.Name
	}
	return ""
}

// accessors is the set of this module's functions that access storage and return an error.
type accessors map[string]bool

func (a accessors) has(s sourceFile, call *ast.CallExpr) bool {
	name := calleeName(s, call)
	if name == ".Info" && len(call.Args) > 0 { // a logger's method
		return false
	}
	return a[name] || fileAccess.MatchString(name)
}

func findAccessors(sources []sourceFile) accessors {
	// Package source reaches the storage through an interface, which the search below cannot follow.
	found := accessors{"internal/storage/source.Sibling": true, "internal/storage/source.Open": true, "internal/storage/source.Get": true}
	for before := 0; before != len(found); {
		before = len(found)
		for _, s := range sources {
			for _, declaration := range s.Decls {
				function, ok := declaration.(*ast.FuncDecl)
				if !ok || function.Recv != nil || !returnsError(function) || found[s.pkg+"."+function.Name.Name] {
					continue
				}
				for node := range ast.Preorder(function) {
					if call, ok := node.(*ast.CallExpr); ok && found.has(s, call) {
						found[s.pkg+"."+function.Name.Name] = true
					}
				}
			}
		}
	}
	return found
}

func returnsError(function *ast.FuncDecl) bool {
	results := function.Type.Results
	return results != nil && isNamed(results.List[len(results.List)-1].Type, "error")
}

func isNamed(node ast.Node, name string) bool {
	identifier, ok := node.(*ast.Ident)
	return ok && identifier.Name == name
}

// unexplainedDiscards returns the calls in s whose error is lost, and that no comment explains. The comment may be on the
// line of the call, on the line before or after it, or be the function's own.
func unexplainedDiscards(s sourceFile, accessors accessors) (calls []*ast.CallExpr) {
	hasComment := map[int]bool{}
	for _, comment := range s.Comments {
		hasComment[fset.Position(comment.End()).Line] = true
	}
	for _, declaration := range s.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if !ok || function.Body == nil || mentionsErrors.MatchString(function.Doc.Text()) {
			continue
		}
		ast.PreorderStack(function, nil, func(node ast.Node, stack []ast.Node) bool {
			call, ok := node.(*ast.CallExpr)
			if !ok || !accessors.has(s, call) || !isDiscarded(stack) {
				return true
			}
			line := fset.Position(call.Pos()).Line
			if !hasComment[line-1] && !hasComment[line] && !hasComment[line+1] {
				calls = append(calls, call)
			}
			return true
		})
	}
	return calls
}

// isDiscarded reports whether the error of the call whose ancestors are in stack is never passed on.
func isDiscarded(stack []ast.Node) bool {
	switch parent := stack[len(stack)-1].(type) {
	case *ast.ExprStmt, *ast.DeferStmt, *ast.BinaryExpr:
		return true
	case *ast.AssignStmt:
		variable, ok := parent.Lhs[len(parent.Lhs)-1].(*ast.Ident)
		return ok && len(parent.Rhs) == 1 && (variable.Name == "_" || !isPassedOn(variable.Name, parent, stack))
	}
	return false
}

// isPassedOn reports whether the variable that assignment sets is later used for more than a comparison, before it is
// overwritten. stack contains the assignment and its ancestors.
func isPassedOn(name string, assignment *ast.AssignStmt, stack []ast.Node) (isPassed bool) {
	scope := stack[0]
	if assignment.Tok == token.DEFINE {
		scope = stack[len(stack)-2]
	} else if slices.ContainsFunc(stack, func(node ast.Node) bool { return isClosureOrHasResult(node, name) }) {
		return true // code that does not follow the assignment may read the variable
	}
	overwrittenAt := scope.End()
	ast.PreorderStack(scope, nil, func(node ast.Node, ancestors []ast.Node) bool {
		if !isNamed(node, name) || node.Pos() < assignment.End() || node.Pos() > overwrittenAt {
			return true
		}
		switch parent := ancestors[len(ancestors)-1].(type) {
		case *ast.BinaryExpr:
		case *ast.CallExpr:
			callee, _ := parent.Fun.(*ast.SelectorExpr)
			isPassed = isPassed || callee == nil || !slices.Contains([]string{"Is", "IsNotExist", "IsAbsent"}, callee.Sel.Name)
		case *ast.AssignStmt:
			if node.Pos() > parent.TokPos {
				isPassed = true
			} else if isUnconditional := slices.Contains(stack, ancestors[len(ancestors)-2]); isUnconditional {
				overwrittenAt = min(overwrittenAt, parent.End())
			}
		default:
			isPassed = true
		}
		return true
	})
	return isPassed
}

func isClosureOrHasResult(node ast.Node, name string) bool {
	function, ok := node.(*ast.FuncDecl)
	if !ok {
		_, isClosure := node.(*ast.FuncLit)
		return isClosure
	}
	isResult := func(field *ast.Field) bool {
		return slices.ContainsFunc(field.Names, func(result *ast.Ident) bool { return result.Name == name })
	}
	return function.Type.Results != nil && slices.ContainsFunc(function.Type.Results.List, isResult)
}
