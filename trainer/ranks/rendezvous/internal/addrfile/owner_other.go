//go:build !unix

package addrfile

import "io/fs"

// fileOwner treats every file as owned by the current user. On non-Unix systems, only the directory's permissions
// protect the rendezvous file.
func owner(fs.FileInfo) (user int, ours bool) { return 0, true }
