package disk

import (
	"io/fs"
	"syscall"
)

// VersionOf returns the version of a file.
func VersionOf(info fs.FileInfo) Version {
	stat := info.Sys().(*syscall.Stat_t)
	return Version{stat.Size, stat.Mtim.Nano(), stat.Ctim.Nano(), stat.Ino}
}
