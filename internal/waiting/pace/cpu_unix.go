//go:build unix

package pace

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// CPUTime returns the CPU time of this process.
func CPUTime() time.Duration {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // fails only for invalid arguments
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// cpuContention returns the ratio of this process's runnable time (running or waiting for a core) to its running
// time. Without this correction, workers that compete with other ranks for cores would appear to be sleeping. It
// returns 1 on systems other than Linux, and 0 in sandboxes that hide scheduler statistics, such as gVisor.
func cpuContention() float64 {
	files, _ := filepath.Glob("/proc/self/task/*/schedstat")
	if files == nil && runtime.GOOS == "linux" {
		return 0
	}
	ran, queued := 1.0, 0.0
	for _, file := range files {
		var running, waiting float64
		text, _ := os.ReadFile(file) // a thread that has exited contributes 0
		_, _ = fmt.Sscan(string(text), &running, &waiting)
		ran += running
		queued += waiting
	}
	return (ran + queued) / ran
}
