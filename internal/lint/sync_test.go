package lint

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// os.File.Sync fails on some drives on macOS. Other methods of that name, such as a GPU's, take arguments.
func TestFilesAreSyncedWithDiskSync(t *testing.T) {
	exempt := []string{"internal/files/disk", "pinned/internal/devicetest"}
	for _, s := range parseSources(t) {
		if s.test || slices.Contains(exempt, s.pkg) || strings.HasPrefix(s.pkg, "examples/") { // examples use no internal package
			continue
		}
		takesArguments := map[ast.Expr]bool{}
		ast.Inspect(s.File, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				takesArguments[n.Fun] = len(n.Args) > 0
			case *ast.SelectorExpr:
				if n.Sel.Name == "Sync" && !takesArguments[n] {
					t.Errorf("%s uses a file's Sync method, which fails on some drives on macOS; use disk.Sync", s.path)
				}
			}
			return true
		})
	}
}
