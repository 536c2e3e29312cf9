//go:build unix

package addrfile

import (
	"io/fs"
	"os"
	"syscall"
)

// fileOwner returns the user ID of a file's owner, and whether that is the current user.
func owner(info fs.FileInfo) (user int, ours bool) {
	user = int(info.Sys().(*syscall.Stat_t).Uid)
	return user, user == os.Geteuid()
}
