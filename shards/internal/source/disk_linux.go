package source

import (
	"os"

	"golang.org/x/sys/unix"
)

// stopReadAhead makes the system read only the requested bytes.
func stopReadAhead(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) }
