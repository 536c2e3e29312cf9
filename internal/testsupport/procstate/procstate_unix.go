//go:build unix

package procstate

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// HasExited reports whether a process has ended and closed its files, even if its parent has not reaped it yet.
func HasExited(pid int) bool {
	if syscall.Kill(pid, 0) == syscall.ESRCH {
		return true
	}
	if runtime.GOOS != "linux" {
		state, _ := exec.Command("ps", "-o", "stat=", "-p", strconv.Itoa(pid)).Output() // fails if the process is gone
		return bytes.HasPrefix(bytes.TrimSpace(state), []byte("Z")) || syscall.Kill(pid, 0) == syscall.ESRCH
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return syscall.Kill(pid, 0) == syscall.ESRCH
	}
	// Linux shows a zombie as soon as the main thread has ended, while other threads may still hold the process's
	// files and sockets. See proc_pid_stat(5) for the fields; fields[0] is field 3.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	state, threads := fields[0], fields[17]
	return state == "Z" && threads == "1"
}
