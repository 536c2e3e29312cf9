package atomicdir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// reservedDirs lists the directories that are currently reserved. It is guarded by the mutex in locks.
var reservedDirs []os.FileInfo

// Reserve grants the caller exclusive use of dir within this process. To exclude other processes, also call Lock.
// Reserve fails if the directory is already reserved, even under a different path.
//
// release ends the reservation. It also unlocks the directory, unless this process already held the lock before
// Reserve. Calling release again has no effect.
func Reserve(dir string) (release func() error, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	heldBefore, err := findHeldLock(filepath.Join(dir, lockName))
	if err != nil {
		return nil, err
	}
	same := func(other os.FileInfo) bool { return os.SameFile(info, other) }
	locks.Lock()
	if slices.ContainsFunc(reservedDirs, same) {
		locks.Unlock()
		return nil, fmt.Errorf("directory %s is in use by another run in this process; wait for that run to finish, or use a different directory", dir)
	}
	reservedDirs = append(reservedDirs, info)
	locks.Unlock()
	return sync.OnceValue(func() (err error) {
		if heldBefore == nil {
			err = Unlock(dir)
		}
		locks.Lock()
		defer locks.Unlock()
		reservedDirs = slices.DeleteFunc(reservedDirs, same)
		return err
	}), nil
}
