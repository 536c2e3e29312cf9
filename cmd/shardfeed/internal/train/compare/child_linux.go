package compare

import "syscall"

// dieWithParent makes the kernel kill a child process when the thread that
// started it ends. The child doesn't get signals from the terminal.
func dieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
