//go:build !unix || solaris || aix

package cachedir

import (
	"io/fs"
	"os"
)

// owner returns the ID of the current user, because the owner is unknown.
func owner(fs.FileInfo) int { return os.Getuid() }

// tryFlock does nothing, because the system has no locks.
func tryFlock(string, bool) (release func(), busy bool) { return func() {}, false }

// flockIfFree fails, because the system has no locks.
func flockIfFree(string) (release func(), locked bool) { return func() {}, false }
