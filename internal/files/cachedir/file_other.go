//go:build !unix || solaris || aix

package cachedir

import (
	"io/fs"
	"os"
)

// owner returns the current user's ID, because file ownership is not available on this platform.
func owner(fs.FileInfo) int { return os.Getuid() }

// tryFlock is a no-op, because this platform does not support flock.
func tryFlock(string, bool) (release func(), busy bool) { return func() {}, false }

// flockIfFree always reports failure, because this platform does not support flock.
func flockIfFree(string) (release func(), locked bool) { return func() {}, false }
