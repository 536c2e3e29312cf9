//go:build unix

package addrfile

import (
	"io/fs"
	"os"
	"syscall"
)

// fileOwner returns the user ID of a file's owner, and whether that is the current user.
func fileOwner(info fs.FileInfo) (uid int, isCurrentUser bool) {
	uid = int(info.Sys().(*syscall.Stat_t).Uid)
	return uid, uid == os.Geteuid()
}
