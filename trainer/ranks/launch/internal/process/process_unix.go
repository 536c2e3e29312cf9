//go:build unix && !linux

// Package process controls processes: it groups, finds and kills them.
package process

import (
	"os"
	"os/exec"
	"syscall"
	"time"
)

const groupTime = time.Second // for a killed process group to disappear

// OwnGroup makes a process the leader of a new group.
func OwnGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// AwaitEnd waits until a process has ended, and reaps it. Another process group may reuse its pid before
// the caller kills the rest of the group.
func AwaitEnd(cmd *exec.Cmd) { cmd.Wait() }

// AwaitGroup waits until a process group that was killed has ended.
func AwaitGroup(pid int) {
	for deadline := time.Now().Add(groupTime); syscall.Kill(-pid, 0) == nil && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

// Executable returns the path of the program of this process.
func Executable() (string, error) { return os.Executable() }

// KillMarked does nothing: only Linux shows the environment of other processes.
func KillMarked(string) {}

// Owner returns "": only Linux shows which process has opened a port.
func Owner(int) string { return "" }
