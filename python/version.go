// Package python gives Go the [Version] that shardfeed's Go module, command and Python package
// share.
package python

import (
	_ "embed" // for source
	"strings"
)

// source is a slice, not a string, so that it lies in the program's small writable segment.
// Python finds the version there without starting the program.
//
//go:embed shardfeed/_version.py
var source []byte

// Version returns the version of shardfeed, such as "v1.2.3".
func Version() string {
	_, rest, _ := strings.Cut(string(source), "\n__version__ = \"")
	number, _, _ := strings.Cut(rest, `"`)
	return "v" + number
}
