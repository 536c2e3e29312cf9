//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// process holds the ID, parent ID and environment of a running process.
type process struct {
	pid, parent int
	env         map[string]string
}

// listProcesses returns the running processes, without zombies.
func listProcesses(t *testing.T) []process {
	t.Helper()
	if portable.Enabled() {
		return listProcessesWithPS(t)
	}
	return listProcessesInProc(t)
}

// listProcessesWithPS lists this user's processes. ps separates variables by spaces, so a word without "=" is taken
// to continue the previous value.
func listProcessesWithPS(t *testing.T) (all []process) {
	t.Helper()
	listing, err := exec.Command("ps", "xeww", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "command=").Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(listing)) {
		p, state := process{env: map[string]string{}}, ""
		if _, err := fmt.Sscan(line, &p.pid, &p.parent, &state); err != nil || state[0] == 'Z' {
			continue
		}
		variable := ""
		for word := range strings.FieldsSeq(line) {
			if name, value, ok := strings.Cut(word, "="); ok {
				variable, p.env[name] = name, value
			} else if variable != "" {
				p.env[variable] += " " + word
			}
		}
		all = append(all, p)
	}
	return all
}

func listProcessesInProc(t *testing.T) (all []process) {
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

// childPIDs returns the IDs of the direct children of process pid in the given process list.
func childPIDs(all []process, pid int) (pids []int) {
	for _, p := range all {
		if p.parent == pid {
			pids = append(pids, p.pid)
		}
	}
	return pids
}

// namedSharedMemory returns the files directly in /dev/shm that the processes have mapped. It finds none on macOS.
func namedSharedMemory(processes []process) (names []string) {
	for _, p := range processes {
		mappings, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", p.pid))
		names = append(names, regexp.MustCompile(`(?m)/dev/shm/[^/\n]+$`).FindAllString(string(mappings), -1)...)
	}
	return names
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
