package disk

import (
	"cmp"
	"os"
	"syscall"
)

// fallbackSync returns a function that calls fsync on f. Unlike F_FULLFSYNC, that does not flush the drive's own cache.
func fallbackSync(f *os.File) func() error {
	return func() error {
		raw, err := f.SyscallConn()
		if err != nil {
			return err
		}
		var syncErr error
		err = raw.Control(func(fd uintptr) { syncErr = syscall.Fsync(int(fd)) })
		return cmp.Or(err, syncErr)
	}
}
