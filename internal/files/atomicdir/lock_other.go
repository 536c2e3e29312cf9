//go:build !unix || solaris || aix

package atomicdir

import (
	"errors"
	"os"
)

// canLock is false, so New doesn't remove the remains of killed processes.
const canLock = false

// lock opens no file, because some systems can't rename a directory with open
// files.
func lock(string, int) (*os.File, error) { return nil, nil }

var flock = func(*os.File) error { return errors.ErrUnsupported }

// SyncDir does nothing, because this system can't sync directories.
func SyncDir(string) error { return nil }
