// Package python gives Go the [Version] that shardfeed's Go module, command and Python package
// share.
package python

import (
	_ "embed" // for source
	"strings"
)

//go:embed shardfeed/_version.py
var source string

// Version returns the version of shardfeed, such as "v1.2.3".
func Version() string {
	_, rest, _ := strings.Cut(source, "\n__version__ = \"")
	number, _, _ := strings.Cut(rest, `"`)
	return "v" + number
}
