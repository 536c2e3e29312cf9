//go:build !linux

package compare

import "syscall"

// dieWithParent returns nil. On these systems a child process ends when it can't
// write its next line.
func dieWithParent() *syscall.SysProcAttr { return nil }
