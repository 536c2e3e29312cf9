package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// process holds the ID, parent ID and environment of a running process, read from /proc.
type process struct {
	pid, parent int
	env         map[string]string
}

func listProcesses(t *testing.T) (all []process) {
	t.Helper()
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		p := process{env: map[string]string{}}
		p.pid, _ = strconv.Atoi(filepath.Base(dir))
		stat, err := os.ReadFile(filepath.Join(dir, "stat"))
		if err != nil {
			continue // the process has exited
		}
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if fields[0] == "Z" {
			continue // a zombie
		}
		p.parent, _ = strconv.Atoi(fields[1])
		environ, _ := os.ReadFile(filepath.Join(dir, "environ"))
		for v := range strings.SplitSeq(string(environ), "\x00") {
			name, value, _ := strings.Cut(v, "=")
			p.env[name] = value
		}
		all = append(all, p)
	}
	return all
}

// descendants returns the direct and indirect children of process pid in the given process list.
func descendants(all []process, pid int) (found []process) {
	for _, p := range all {
		if p.parent == pid {
			found = append(append(found, p), descendants(all, p.pid)...)
		}
	}
	return found
}

// childPIDs returns the IDs of the direct children of process pid.
func childPIDs(pid int) (pids []int) {
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, name := range tasks {
		text, _ := os.ReadFile(name) // the thread may have exited
		for field := range strings.FieldsSeq(string(text)) {
			var child int
			if _, err := fmt.Sscan(field, &child); err == nil {
				pids = append(pids, child)
			}
		}
	}
	return pids
}

// eventually polls done and reports whether it returns true before the timeout.
func eventually(timeout time.Duration, done func() bool) bool {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	deadline := time.Now().Add(timeout)
	for !done() {
		if time.Now().After(deadline) {
			return false
		}
		<-tick.C
	}
	return true
}

// waitForExit waits up to timeout for all matching processes to exit. It returns the IDs of those that are still
// running.
func waitForExit(t *testing.T, timeout time.Duration, match func(process) bool) (running []int) {
	t.Helper()
	eventually(timeout, func() bool {
		running = nil
		for _, p := range listProcesses(t) {
			if match(p) {
				running = append(running, p.pid)
			}
		}
		return running == nil
	})
	return running
}

// inProcessList returns a predicate that reports whether a process is in list.
func inProcessList(list []process) func(process) bool {
	return func(p process) bool {
		return slices.ContainsFunc(list, func(q process) bool { return q.pid == p.pid })
	}
}
