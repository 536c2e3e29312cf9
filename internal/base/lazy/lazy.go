// Package lazy initializes regular expressions and other values on first use. A process needs only a few of them, and
// initializing all of them eagerly would delay the startup of every rank and every Loader.
package lazy

import (
	"regexp"
	"sync"
)

// Regexp returns a function that compiles expr on its first call, and returns the cached result from then on. The
// function panics if expr is malformed.
func Regexp(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}
