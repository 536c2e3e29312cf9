//go:build !linux

package compare

import "syscall"

// dieWithParent returns nil on systems other than Linux. There, an orphaned child process exits when it next fails to
// write to its output pipe.
func dieWithParent() *syscall.SysProcAttr { return nil }
