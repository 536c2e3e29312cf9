//go:build !unix

package addrfile

import "io/fs"

// fileOwner treats every file as owned by the current user. On non-Unix systems, only the directory's permissions
// protect the rendezvous file.
func fileOwner(fs.FileInfo) (uid int, isCurrentUser bool) { return 0, true }
