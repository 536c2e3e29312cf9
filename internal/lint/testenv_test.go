package lint

import (
	"go/build"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

const testenvPackage = "internal/testsupport/testenv"

// On each system, every test binary must import package testenv, or its tests would depend on the caller's variables.
func TestTestsImportTestenv(t *testing.T) {
	for _, system := range []string{"linux", "darwin", "windows"} {
		target := build.Default
		target.GOOS = system
		isImported := map[string]bool{}
		for _, s := range parseSources(t) {
			isShownToUsers := path.Base(s.path) == "example_test.go" // pkg.go.dev would show the import
			if !s.test || isShownToUsers || s.pkg == testenvPackage {
				continue
			}
			isBuilt, err := target.MatchFile(filepath.Join("..", "..", s.pkg), path.Base(s.path))
			if err != nil {
				t.Fatal(err)
			}
			if isBuilt {
				isImported[s.pkg] = isImported[s.pkg] || slices.Contains(s.imports(), module+testenvPackage)
			}
		}
		for pkg, ok := range isImported {
			if !ok {
				t.Errorf("on %s, the tests of %s depend on the caller's environment <- import _ %q in one of them", system, pkg, module+testenvPackage)
			}
		}
	}
}
