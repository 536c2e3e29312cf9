package bench

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"
)

// peakMemory returns the peak resident set size of this process in bytes. On systems other than Linux, it returns the
// memory that the Go runtime has obtained from the OS.
func peakMemory() int64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return cmp.Or(statusBytes("VmHWM"), int64(m.Sys))
}

// statusBytes returns the named field of /proc/self/status in bytes, or 0 if it is unavailable.
func statusBytes(name string) int64 {
	status, _ := os.ReadFile("/proc/self/status")
	return parseProcSize(status, name)
}

// parseProcSize finds the named field, such as "VmHWM: 12 kB", in the contents of a /proc file. It returns the value
// in bytes, or 0 if the field is missing.
func parseProcSize(contents []byte, name string) int64 {
	_, rest, _ := strings.Cut(string(contents), name+":")
	var kilobytes int64
	_, _ = fmt.Sscan(rest, &kilobytes)
	return kilobytes << 10
}

// anonymousMemory returns the resident memory of this process in bytes, excluding memory-mapped files, which the OS
// can evict at any time. On systems other than Linux, it returns the memory held by the Go runtime.
func anonymousMemory() int64 {
	resident := statusBytes("RssAnon")
	if resident > 0 {
		return resident
	}
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}

// releaseMemory returns unused memory to the OS. Tests replace it.
var releaseMemory = func() {
	runtime.GC() // an extra collection, because buffers in a sync.Pool survive the first one
	debug.FreeOSMemory()
}

// watchMemory releases unused memory to the OS, and starts sampling the process's memory usage. Calling peak stops
// the sampling, and returns the highest value in bytes.
func watchMemory() (peak func() int64) {
	releaseMemory()
	stop := make(chan struct{})
	result := make(chan int64)
	go func() {
		var highest int64
		for {
			select {
			case <-time.After(100 * time.Millisecond):
				highest = max(highest, anonymousMemory())
			case <-stop:
				result <- max(highest, anonymousMemory())
				return
			}
		}
	}()
	return func() int64 {
		close(stop)
		return <-result
	}
}
