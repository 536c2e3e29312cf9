//go:build !linux

package fault

import "syscall"

var systemErrnos []syscall.Errno
