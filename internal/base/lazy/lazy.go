// Package lazy makes regular expressions and other values when they are first used. A process needs
// few of ours, and making all would delay the start of each rank and each Loader.
package lazy

import (
	"regexp"
	"sync"
)

// Regexp returns a function that returns the compiled expression. Its first call compiles it, and
// panics if it is malformed.
func Regexp(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}
