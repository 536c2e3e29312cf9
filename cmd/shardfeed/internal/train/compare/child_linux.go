package compare

import "syscall"

// dieWithParent returns process attributes that make the kernel kill the child when the thread that started it exits.
// The child runs in a separate process group, so it does not receive terminal signals.
func dieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
