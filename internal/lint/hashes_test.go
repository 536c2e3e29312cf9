package lint

import (
	"go/ast"
	"regexp"
	"slices"
	"testing"
)

// The output of %q and %#v depends on Go's Unicode tables, so it must not be hashed. The test finds only the functions
// that both format and hash the text.
func TestHashedTextIsStable(t *testing.T) {
	quotingVerb := regexp.MustCompile(`%q|%#v`)
	hashes := []string{"sha256.New", "sha256.Sum256", "crc32.New", "xxh3.New", "xxh3.HashString", "scanlog.Key"}
	for _, s := range parseSources(t) {
		for _, d := range s.Decls {
			if s.test || !slices.ContainsFunc(hashes, func(name string) bool { return findCalls(d, name) != nil }) {
				continue
			}
			for _, call := range slices.Concat(findCalls(d, "fmt.Sprintf"), findCalls(d, "fmt.Fprintf"), findCalls(d, "fmt.Appendf")) {
				for _, arg := range call.Args {
					if format, ok := arg.(*ast.BasicLit); ok && quotingVerb.MatchString(format.Value) {
						t.Errorf("%v: the hash depends on the release of Go <- use stabletext.Sprintf", fset.Position(call.Pos()))
					}
				}
			}
		}
	}
}
