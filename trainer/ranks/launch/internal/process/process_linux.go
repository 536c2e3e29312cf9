// Package process provides the OS-specific functions that package launch uses to start, find and kill processes.
package process

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// NewGroupAttr returns attributes that start a child process as the leader of a new process group. The kernel kills
// the child when the thread that started it exits.
func NewGroupAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// WaitForExit waits until cmd's process has exited, but does not reap it.
func WaitForExit(cmd *exec.Cmd) {
	for unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// WaitForGroup is a no-op on Linux, where KillMarked waits for the remaining processes instead.
func WaitForGroup(int) {}

// Executable returns a path to the current executable that remains valid even if the file has been replaced.
func Executable() (string, error) { return "/proc/self/exe", nil }

const killTimeout = 5 * time.Second // limits KillMarked, because a process stuck in the kernel may never die

// KillMarked kills all of the current user's processes whose initial environment contains marker, a NAME=VALUE entry.
// It returns when none are left, or after killTimeout.
func KillMarked(marker string) {
	// Require two clean scans in a row, because one scan can miss the child of a process that has just exited.
	for clean, deadline := false, time.Now().Add(killTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		wasClean := clean
		clean = !killMarkedOnce(marker)
		if clean && wasClean {
			return
		}
	}
}

// killMarkedOnce scans /proc once and kills the processes whose environment contains marker. It reports whether
// another scan is needed.
func killMarkedOnce(marker string) (needsRescan bool) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		found, unsure := HasMarker(dir, marker)
		needsRescan = needsRescan || found || unsure
		if !found {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(dir))
		p, err := os.FindProcess(pid) // holds a pidfd, so Kill cannot hit another process
		if err != nil {
			continue
		}
		if found, _ := HasMarker(dir, marker); found {
			p.Kill()
		}
		p.Release()
	}
	return needsRescan
}

// HasMarker reports whether the process at dir (/proc/PID) belongs to the current user and has the entry marker in
// its environment. It is false for a process that has exited. unsure is true during execve, when the new environment
// is not visible yet.
func HasMarker(dir, marker string) (found, unsure bool) {
	if marker == "" { // the launcher died before its first attempt
		return false, false
	}
	environ, err := os.ReadFile(dir + "/environ")
	if err != nil || len(environ) > 0 {
		all := append([]byte{0}, environ...)
		return bytes.Contains(all, []byte("\x00"+marker+"\x00")) && isOwnedByCurrentUser(dir), false
	}
	// See proc_pid_stat(5); fields[0] is field 3. Field 23 (vsize) is 0 for kernel threads and exited processes.
	// Field 26 (startcode) is 1 if we lack permission to see field 51 (env_end).
	stat, _ := os.ReadFile(dir + "/stat")
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= 48 {
		return false, false
	}
	vsize, startCode, envEnd := fields[20], fields[23], fields[48]
	return false, vsize != "0" && startCode != "1" && envEnd == "0"
}

// isOwnedByCurrentUser reports whether the process at dir (/proc/PID) belongs to the current user.
func isOwnedByCurrentUser(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// PortOwner describes the process that is listening on a TCP port, as in "python3 (pid 4711)". It returns "" if the
// process is not visible to the current user.
func PortOwner(port int) string {
	sockets := map[string]bool{}
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		text, _ := os.ReadFile(table)
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line) // 1: local address, 3: state, 9: inode
			if len(f) > 9 && strings.HasSuffix(f[1], fmt.Sprintf(":%04X", port)) && f[3] == "0A" {
				sockets["socket:["+f[9]+"]"] = true
			}
		}
	}
	files, _ := filepath.Glob("/proc/[0-9]*/fd/*")
	for _, file := range files {
		if target, err := os.Readlink(file); err == nil && sockets[target] {
			process := filepath.Dir(filepath.Dir(file))
			name, _ := os.ReadFile(process + "/comm")
			return fmt.Sprintf("%s (pid %s)", strings.TrimSpace(string(name)), filepath.Base(process))
		}
	}
	return ""
}
