package process

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// setParentDeathSignal makes the kernel kill the child when the thread that started it exits.
func setParentDeathSignal(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }

// waitWithoutReaping waits until the child process pid has exited.
func waitWithoutReaping(pid int) {
	for unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// killMarkedInProc scans /proc once and kills the processes whose environment contains marker. It reports whether
// another scan is needed.
func killMarkedInProc(marker string) (needsRescan bool) {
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

// isGroupRunningInProc implements IsGroupRunning. It ignores zombies, because the first process of a container may
// never reap them.
func isGroupRunningInProc(group int) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		stat, _ := os.ReadFile(file) // fails if the process is gone
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(fields) > 2 && fields[0] != "Z" && fields[2] == strconv.Itoa(group) { // the state and the process group
			return true
		}
	}
	return false
}

// isOwnedByCurrentUser reports whether the process at dir (/proc/PID) belongs to the current user.
func isOwnedByCurrentUser(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// portOwnerInProc implements PortOwner.
func portOwnerInProc(port int) string {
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
