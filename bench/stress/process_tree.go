package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

// checkProcFS returns an error if the system lacks the /proc files needed to measure resource usage.
func checkProcFS() error {
	if runtime.GOOS != "linux" {
		return errors.New("this benchmark requires Linux, because it reads /proc; on Windows, use WSL")
	}
	if _, err := os.Stat("/proc/self/smaps_rollup"); err != nil {
		return fmt.Errorf("this benchmark requires Linux: %w", err)
	}
	return nil
}

// A processTree tracks a set of subprocesses and their descendants, and reads their CPU time, memory usage and file
// descriptor counts from /proc. Once seen, a process remains tracked even if its parent exits.
type processTree struct {
	startTimes map[int]int64 // start time by process ID, to detect reused IDs
}

// procStat holds selected fields of /proc/PID/stat. Times are in clock ticks.
type procStat struct {
	pid, parent        int
	cpuTime, startTime int64
}

const ticksPerSecond = 100

// readProcStat parses /proc/PID/stat. It returns false if the process has exited.
func readProcStat(pid int) (procStat, bool) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // the fields after the command name
	if len(fields) < 20 || fields[0] == "Z" {
		return procStat{}, false
	}
	field := func(number int) int64 { // fields are numbered as in proc(5)
		n, _ := strconv.ParseInt(fields[number-3], 10, 64)
		return n
	}
	return procStat{pid: pid, parent: int(field(4)), cpuTime: field(14) + field(15), startTime: field(22)}, true
}

func (t *processTree) add(pid int) {
	if t.startTimes == nil {
		t.startTimes = map[int]int64{}
	}
	if p, ok := readProcStat(pid); ok {
		t.startTimes[pid] = p.startTime
	}
}

// scan adds any new descendants to the tree, and returns all tracked processes that are still running.
func (t *processTree) scan() (found []procStat) {
	children := map[int][]procStat{}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		p, alive := readProcStat(pid)
		if !alive {
			continue
		}
		if started, known := t.startTimes[pid]; known && started == p.startTime {
			found = append(found, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	clear(t.startTimes)
	for i := 0; i < len(found); i++ {
		t.startTimes[found[i].pid] = found[i].startTime
		found = append(found, children[found[i].pid]...)
	}
	return found
}

// waitForExit waits for all tracked processes to exit. It returns an error if any are still running after timeout.
func (t *processTree) waitForExit(timeout time.Duration) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		running := t.scan()
		if len(running) == 0 {
			return nil
		}
		if time.Since(began) > timeout {
			return fmt.Errorf("%d child processes are still running %v after the training process exited "+
				"(including PID %d)", len(running), timeout, running[0].pid)
		}
	}
}

// cpuSeconds returns the total CPU time of the tracked processes that are still running.
func (t *processTree) cpuSeconds() float64 {
	var ticks int64
	for _, p := range t.scan() {
		ticks += p.cpuTime
	}
	return float64(ticks) / ticksPerSecond
}

// resourceUsage returns the number of open file descriptors, and the bytes of anonymous and shared memory, summed
// over all tracked processes. Shared pages are counted once, and memory-mapped files are excluded.
func (t *processTree) resourceUsage() (descriptors int, memory int64) {
	for _, p := range t.scan() {
		open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.pid))
		descriptors += len(open)
		sizes, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", p.pid))
		memory += measuring.ParseProcSize(sizes, "Pss_Anon") + measuring.ParseProcSize(sizes, "Pss_Shmem")
	}
	return descriptors, memory
}
