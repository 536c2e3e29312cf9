package atomicdir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// reserved lists the directories that Reserve has given out. locks guards it.
var reserved []os.FileInfo

// Reserve gives a directory to one user within this process. It doesn't lock
// it: the user calls Lock for that. Reserve fails if the directory is reserved
// already, by any path.
//
// release ends the reservation. It also unlocks the directory, unless this
// process had the lock before Reserve. Further calls do nothing.
func Reserve(dir string) (release func() error, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	same := func(other os.FileInfo) bool { return os.SameFile(info, other) }
	locks.Lock()
	if slices.ContainsFunc(reserved, same) {
		locks.Unlock()
		return nil, fmt.Errorf("directory %s is in use by another run in this process; wait for that run to finish, or use a different directory", dir)
	}
	reserved = append(reserved, info)
	locks.Unlock()
	wasLocked := held(filepath.Join(dir, lockName)) != nil
	return sync.OnceValue(func() (err error) {
		if !wasLocked {
			err = Unlock(dir)
		}
		locks.Lock()
		defer locks.Unlock()
		reserved = slices.DeleteFunc(reserved, same)
		return err
	}), nil
}
