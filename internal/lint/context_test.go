package lint

import (
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const contextKeysPage = "internal/context-keys.md"

// calls returns the calls in s of the function with the given name, such as "context.WithValue".
func (s sourceFile) calls(name string) (found []*ast.CallExpr) {
	if _, function, _ := strings.Cut(name, "."); !strings.Contains(string(s.text), "."+function+"(") {
		return nil
	}
	for node := range ast.Preorder(s.File) {
		if call, ok := node.(*ast.CallExpr); ok && formatNode(call.Fun) == name {
			found = append(found, call)
		}
	}
	return found
}

func TestContextKeysAreListed(t *testing.T) {
	isUsed := map[string]bool{} // by a name such as "internal/storage/write/upload.sessionKey"
	row := regexp.MustCompile("(?m)^\\| `([\\w/]+)` \\| `(\\w+)` \\|")
	for _, match := range row.FindAllStringSubmatch(readFiles(t, ".md")[contextKeysPage], -1) {
		isUsed[match[1]+"."+match[2]] = false
	}
	for _, s := range parseSources(t) {
		if s.test {
			continue
		}
		for _, call := range s.calls("context.WithValue") {
			key := strings.TrimSuffix(formatNode(call.Args[1]), "{}")
			if key == "oauth2.HTTPClient" { // that library has no other way to accept a client
				continue
			}
			pkg := s.pkg
			if qualifier, name, isImported := strings.Cut(key, "."); isImported {
				if i := slices.IndexFunc(s.imports(), func(p string) bool { return path.Base(p) == qualifier }); i >= 0 {
					pkg, key = strings.TrimPrefix(s.imports()[i], module), name
				}
			}
			if _, isListed := isUsed[pkg+"."+key]; !isListed {
				t.Errorf("%v: the context key %s is not in %s <- pass the value as a field or a parameter", fset.Position(call.Pos()), key, contextKeysPage)
			}
			isUsed[pkg+"."+key] = true
		}
	}
	for key, used := range isUsed {
		if !used {
			t.Errorf("%s lists the key %s, which is never set <- remove its row", contextKeysPage, key)
		}
	}
}

func TestOnlyEntryPointsStartStorageSessions(t *testing.T) {
	for _, s := range parseSources(t) {
		if s.test || slices.Contains([]string{"internal/storage", "internal/storage/verify", "internal/storage/write/upload", "internal/storage/source/sourcetest"}, s.pkg) {
			continue
		}
		for _, call := range s.calls("source.With") {
			t.Errorf("%v: a new session forgets which hosts have responded <- use the caller's context, or source.WithoutCache", fset.Position(call.Pos()))
		}
	}
}
