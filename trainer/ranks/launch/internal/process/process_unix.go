//go:build unix

// Package process provides the OS-specific functions that package launch uses to start, find and kill processes.
// Each function uses Linux's calls and /proc (proc_linux.go), except on other systems and in portable mode.
package process

import (
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

const (
	groupExitTimeout = time.Second     // how long to wait for a killed process group to disappear
	killTimeout      = 5 * time.Second // limits KillMarked, because a process stuck in the kernel may never die
)

// NewGroupAttr returns attributes that start a child process as the leader of a new process group. On Linux, the
// kernel kills the child when the thread that started it exits.
func NewGroupAttr() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Setpgid: true}
	if !portable.Enabled() {
		setParentDeathSignal(attr)
	}
	return attr
}

// WaitForExit waits until cmd's process has exited. In portable mode it also reaps the process, whose PID can then be
// reused as soon as the rest of its process group is gone.
func WaitForExit(cmd *exec.Cmd) {
	if portable.Enabled() {
		cmd.Wait()
		return
	}
	waitWithoutReaping(cmd.Process.Pid)
}

// WaitForGroup waits up to groupExitTimeout for the killed process group led by pid to disappear. It does so only in
// portable mode, where KillMarked may not see all of the remaining processes.
func WaitForGroup(pid int) {
	if !portable.Enabled() {
		return
	}
	for deadline := time.Now().Add(groupExitTimeout); syscall.Kill(-pid, 0) == nil && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

// IsGroupRunning reports whether the process group has a member that has not exited. In portable mode, a member counts
// until it has been reaped.
func IsGroupRunning(group int) bool {
	if syscall.Kill(-group, 0) != nil {
		return false
	}
	return portable.Enabled() || isGroupRunningInProc(group)
}

// Executable returns a path to the current executable. On Linux, it remains valid even if the file has been replaced.
func Executable() (string, error) {
	if portable.Enabled() {
		return os.Executable()
	}
	return "/proc/self/exe", nil
}

// KillMarked kills all of the current user's processes whose initial environment contains marker, a NAME=VALUE entry.
// It returns when none are left, or after killTimeout.
func KillMarked(marker string) {
	killOnce := killMarkedInProc
	if portable.Enabled() {
		killOnce = killMarkedWithPS
	}
	// Require two clean scans in a row, because one scan can miss the child of a process that has just exited.
	for clean, deadline := false, time.Now().Add(killTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		wasClean := clean
		clean = !killOnce(marker)
		if clean && wasClean {
			return
		}
	}
}

// PortOwner describes the process that is listening on a TCP port, as in "python3 (pid 4711)". It returns "" in
// portable mode, or if the process is not visible to the current user.
func PortOwner(port int) string {
	if portable.Enabled() {
		return ""
	}
	return portOwnerInProc(port)
}
