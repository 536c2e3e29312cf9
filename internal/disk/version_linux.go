package disk

import (
	"fmt"
	"io/fs"
	"syscall"
)

// Version returns a text that changes if a file is written or replaced, even if its size and
// modification time are kept.
func Version(info fs.FileInfo) string {
	stat := info.Sys().(*syscall.Stat_t)
	return fmt.Sprint(stat.Size, stat.Mtim, stat.Ctim, stat.Ino)
}
