package source

import (
	"os"

	"golang.org/x/sys/unix"
)

// stopReadAhead disables kernel read-ahead for f.
func stopReadAhead(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM) }
