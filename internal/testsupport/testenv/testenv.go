// Package testenv makes tests independent of the environment that they are started in. Every package's tests import it
// for its side effect:
//
//	import _ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
//
// Before TestMain runs, it removes the variables of launchers, Git and shardfeed that variables.txt lists, and sets the
// usual umask. It changes nothing in a test's subprocesses, whose environment the test has chosen.
package testenv

import (
	_ "embed"
	"os"
	"path"
	"strings"
)

// isolatedVariable is set once the environment is clean. Subprocesses inherit it.
const isolatedVariable = "SHARDFEED_TEST_ISOLATED"

//go:embed variables.txt
var patterns string

func init() {
	if os.Getenv(isolatedVariable) != "" {
		return
	}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); shouldRemove(name) {
			os.Unsetenv(name)
		}
	}
	resetUmask()
	os.Setenv(isolatedVariable, "1")
}

// shouldRemove reports whether the named variable matches a pattern in variables.txt, and none of its exceptions.
func shouldRemove(name string) bool {
	listed := false
	for line := range strings.Lines(patterns) {
		pattern, isException := strings.CutPrefix(strings.TrimSpace(line), "!")
		if matches, _ := path.Match(pattern, name); !matches { // a comment matches no name
			continue
		}
		if isException {
			return false
		}
		listed = true
	}
	return listed
}
