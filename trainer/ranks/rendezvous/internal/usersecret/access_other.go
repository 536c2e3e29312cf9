//go:build !unix

package usersecret

import "io/fs"

// Windows has no owner IDs or permission bits. Its configuration and temporary directories are in the user's profile,
// whose access control list the secret inherits.

func isOwnedByUser(fs.FileInfo) bool { return true }

func isOpenToOthers(fs.FileInfo) bool { return false }
