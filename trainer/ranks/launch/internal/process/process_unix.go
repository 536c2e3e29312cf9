//go:build unix && !linux

// Package process provides the OS-specific functions that package launch uses to start, find and kill processes.
package process

import (
	"os"
	"os/exec"
	"syscall"
	"time"
)

const groupExitTimeout = time.Second // how long to wait for a killed process group to disappear

// NewGroupAttr returns attributes that start a child process as the leader of a new process group.
func NewGroupAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// WaitForExit waits until cmd's process has exited, and reaps it. Its PID may therefore be reused before the caller
// kills the rest of the process group.
func WaitForExit(cmd *exec.Cmd) { cmd.Wait() }

// WaitForGroup waits up to groupExitTimeout for the killed process group led by pid to disappear.
func WaitForGroup(pid int) {
	for deadline := time.Now().Add(groupExitTimeout); syscall.Kill(-pid, 0) == nil && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

// Executable returns the path of the current executable.
func Executable() (string, error) { return os.Executable() }

// KillMarked is a no-op on this platform, because it needs Linux's /proc to read the environment of other processes.
func KillMarked(string) {}

// PortOwner returns "" on this platform, because it needs Linux's /proc to find the process listening on a port.
func PortOwner(int) string { return "" }
