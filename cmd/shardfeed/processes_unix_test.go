//go:build unix

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/procstate"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// registryVariable names a directory in which each copy of the test binary describes itself when it starts. This lets
// a test find the processes of its own run without inspecting any others. The process tree is not enough, because
// Slurm's ranks and orphaned processes are not descendants of the launcher.
const registryVariable = "SHARDFEED_TEST_PROCESSES"

// process describes a process of a run that a test has started.
type process struct {
	PID, Parent int
	Env         map[string]string // the variables that contain its rank and the address of rank 0
}

func init() {
	dir := os.Getenv(registryVariable)
	if dir == "" {
		return
	}
	self := process{PID: os.Getpid(), Parent: os.Getppid(), Env: map[string]string{}}
	for _, name := range []string{"RANK", "OMPI_COMM_WORLD_RANK", "PMI_RANK", "SLURM_PROCID", "SHARDFEED_ADDR"} {
		self.Env[name] = os.Getenv(name)
	}
	text, err := json.Marshal(self)
	name := filepath.Join(dir, strconv.Itoa(self.PID))
	if err := errors.Join(err, os.WriteFile(name, text, 0o666), os.Rename(name, name+".json")); err != nil {
		panic(err)
	}
}

// processRegistry finds the processes that have inherited its variable.
type processRegistry struct {
	t   *testing.T
	dir string
}

func newProcessRegistry(t *testing.T) processRegistry { return processRegistry{t, t.TempDir()} }

// variable returns the environment entry with which the test must start the run.
func (r processRegistry) variable() string { return registryVariable + "=" + r.dir }

// running returns the registered processes that have not exited.
func (r processRegistry) running() (all []process) {
	r.t.Helper()
	entries, err := os.ReadDir(r.dir)
	if err != nil {
		r.t.Fatal(err)
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".json" {
			continue // the process is still writing the file
		}
		var p process
		text, err := os.ReadFile(filepath.Join(r.dir, entry.Name()))
		if err := errors.Join(err, json.Unmarshal(text, &p)); err != nil {
			r.t.Fatal(err)
		}
		if !procstate.HasExited(p.PID) {
			all = append(all, p)
		}
	}
	return all
}

// childPIDs returns the IDs of the direct children of process pid in the given process list.
func childPIDs(all []process, pid int) (pids []int) {
	for _, p := range all {
		if p.Parent == pid {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// namedSharedMemory returns the files directly in /dev/shm that the processes have mapped. It finds none on macOS.
func namedSharedMemory(processes []process) (names []string) {
	for _, p := range processes {
		mappings, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", p.PID))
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

// waitForExit waits up to timeout for the processes to exit, and returns those that are still running.
func waitForExit(timeout time.Duration, processes []process) []process {
	running := slices.Clone(processes)
	eventually(timeout, func() bool {
		running = slices.DeleteFunc(running, func(p process) bool { return procstate.HasExited(p.PID) })
		return len(running) == 0
	})
	return running
}

// watchListener returns a function that reports whether the socket that now listens on addr, an IPv4 address, is still
// open. On Linux, it identifies the socket by its inode, because another test may get the port as soon as it is free.
func watchListener(t *testing.T, addr string) (isOpen func() bool) {
	t.Helper()
	_, portText, _ := net.SplitHostPort(addr)
	port, err := strconv.Atoi(portText)
	if err != nil {
		t.Fatalf("invalid address %q: %v", addr, err)
	}
	if runtime.GOOS != "linux" {
		return func() bool {
			c, err := net.Dial("tcp", addr)
			if err == nil {
				c.Close()
			}
			return err == nil
		}
	}
	listenerInode := func() string {
		table, err := os.ReadFile("/proc/net/tcp")
		if err != nil {
			t.Fatal(err)
		}
		const listening = "0A"
		for line := range strings.Lines(string(table)) {
			fields := strings.Fields(line)
			if address, state := fields[1], fields[3]; state == listening && strings.HasSuffix(address, fmt.Sprintf(":%04X", port)) {
				return fields[9]
			}
		}
		return ""
	}
	var inode string
	// The table is read in pieces, so a line can be missed while other sockets are opened and closed.
	if !eventually(timeouts.Hang, func() bool { inode = listenerInode(); return inode != "" }) {
		t.Fatalf("no socket is listening on %s", addr)
	}
	return func() bool { return listenerInode() == inode }
}
