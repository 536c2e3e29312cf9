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
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // it fails only for bad arguments
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// contention returns how many seconds this process has needed a core for each that it got. Without it,
// workers that share their cores with other ranks would seem to sleep. Only Linux tells, so elsewhere it is 1.
// It is 0 in a sandbox that hides it, such as gVisor.
func contention() float64 {
	files, _ := filepath.Glob("/proc/self/task/*/schedstat")
	if files == nil && runtime.GOOS == "linux" {
		return 0
	}
	ran, queued := 1.0, 0.0
	for _, file := range files {
		var running, waiting float64
		text, _ := os.ReadFile(file) // a thread that has ended counts 0
		_, _ = fmt.Sscan(string(text), &running, &waiting)
		ran += running
		queued += waiting
	}
	return (ran + queued) / ran
}
