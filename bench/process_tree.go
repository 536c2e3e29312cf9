package bench

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// needProc fails on systems on which a family can't be measured.
func needProc() error {
	if _, err := os.Stat("/proc/self/smaps_rollup"); err != nil {
		return fmt.Errorf("this benchmark requires Linux: %w", err)
	}
	return nil
}

// A family is some children with their descendants. It reads their CPU time, memory and descriptors from
// /proc. A process that it has seen once stays a member if its parent dies, so orphans count too.
type family struct {
	started map[int]int64 // the start time of each member, since process IDs are reused
}

// procStat has some fields of /proc/PID/stat. Times are in ticks.
type procStat struct {
	pid, parent  int
	cpu, started int64
}

const ticksPerSecond = 100

// readProcStat returns false if the process has ended.
func readProcStat(pid int) (procStat, bool) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // after the name
	if len(fields) < 20 || fields[0] == "Z" {
		return procStat{}, false
	}
	field := func(number int) int64 { // as proc(5) counts them
		n, _ := strconv.ParseInt(fields[number-3], 10, 64)
		return n
	}
	return procStat{pid: pid, parent: int(field(4)), cpu: field(14) + field(15), started: field(22)}, true
}

func (f *family) add(pid int) {
	if f.started == nil {
		f.started = map[int]int64{}
	}
	if p, ok := readProcStat(pid); ok {
		f.started[pid] = p.started
	}
}

// members returns the processes that are alive.
func (f *family) members() (found []procStat) {
	children := map[int][]procStat{}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		p, alive := readProcStat(pid)
		if started, known := f.started[pid]; alive && known && started == p.started {
			found = append(found, p)
		} else if alive {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	clear(f.started)
	for i := 0; i < len(found); i++ {
		f.started[found[i].pid] = found[i].started
		found = append(found, children[found[i].pid]...)
	}
	return found
}

// awaitEnd waits until all members have ended.
func (f *family) awaitEnd(patience time.Duration) error {
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		left := f.members()
		if len(left) == 0 {
			return nil
		}
		if time.Since(began) > patience {
			return fmt.Errorf("%d child processes are still running %v after the training process exited "+
				"(including PID %d)", len(left), patience, left[0].pid)
		}
	}
}

// cpuSeconds returns the CPU time of the members that are alive.
func (f *family) cpuSeconds() float64 {
	var ticks int64
	for _, p := range f.members() {
		ticks += p.cpu
	}
	return float64(ticks) / ticksPerSecond
}

// holdings returns the open descriptors of all members, and the bytes of their anonymous and shared
// memory. Each page counts once, and mapped files don't count.
func (f *family) holdings() (descriptors int, memory int64) {
	for _, p := range f.members() {
		open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.pid))
		descriptors += len(open)
		sizes, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", p.pid))
		memory += sizeIn(sizes, "Pss_Anon") + sizeIn(sizes, "Pss_Shmem")
	}
	return descriptors, memory
}
