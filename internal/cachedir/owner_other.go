//go:build !unix

package cachedir

import (
	"io/fs"
	"os"
)

// owner returns the ID of the current user, because files have none.
func owner(fs.FileInfo) int { return os.Getuid() }
