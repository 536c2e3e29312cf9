//go:build !unix || solaris || aix

package atomicdir

import (
	"errors"
	"os"
)

// canLock is false on this platform, so New does not remove directories left behind by killed processes.
const canLock = false

// lock is a no-op on this platform. It does not even open a lock file, because some systems cannot rename a directory
// that contains open files.
func lock(string, int) (*os.File, error) { return nil, nil }

var flock = func(*os.File) error { return errors.ErrUnsupported }

// SyncDir does nothing, because this system can't sync directories.
func SyncDir(string) error { return nil }
