package lint

import (
	"go/ast"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// The contributors' pages name private fields and methods, as in `Options.describe`, which a rename easily misses.
func TestGoNamesInContributorPagesExist(t *testing.T) {
	structs, members := map[string]bool{}, map[string]bool{}
	for _, s := range parseSources(t) {
		for node := range ast.Preorder(s.File) {
			switch node := node.(type) {
			case *ast.TypeSpec:
				if declared, isStruct := node.Type.(*ast.StructType); isStruct {
					structs[node.Name.Name] = true
					for _, field := range declared.Fields.List {
						for _, name := range field.Names {
							members[node.Name.Name+"."+name.Name] = true
						}
					}
				}
			case *ast.FuncDecl:
				if node.Recv != nil {
					receiver, _, _ := strings.Cut(types.ExprString(node.Recv.List[0].Type), "[")
					members[strings.TrimPrefix(receiver, "*")+"."+node.Name.Name] = true
				}
			}
		}
	}
	delete(structs, "Loader") // the pages mean the Python class
	mention := regexp.MustCompile("`([A-Z]\\w*)\\.(\\w+)`")
	for page, text := range readFiles(t, ".md") {
		if page != "CONTRIBUTING.md" && !strings.HasPrefix(page, "docs/development/") {
			continue
		}
		for _, match := range mention.FindAllStringSubmatch(text, -1) {
			if structs[match[1]] && !members[match[1]+"."+match[2]] {
				t.Errorf("%s mentions %s, but that struct has no such field or method <- update the page", page, match[0])
			}
		}
	}
}
