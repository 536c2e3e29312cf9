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

// peakMemory returns the most bytes of this process that were resident. Other systems than
// Linux give the memory that the Go runtime has asked for.
func peakMemory() int64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return cmp.Or(statusBytes("VmHWM"), int64(m.Sys))
}

// statusBytes returns a size that Linux reports for this process, or 0.
func statusBytes(name string) int64 {
	status, _ := os.ReadFile("/proc/self/status")
	return sizeIn(status, name)
}

// sizeIn returns the bytes of a line such as "VmHWM: 12 kB" in a file of /proc, or 0.
func sizeIn(file []byte, name string) int64 {
	_, rest, _ := strings.Cut(string(file), name+":")
	var kilobytes int64
	_, _ = fmt.Sscan(rest, &kilobytes)
	return kilobytes << 10
}

// ownMemory returns the resident bytes of this process without mapped files, which the system
// can drop at any time. Other systems than Linux give the memory of the Go runtime.
func ownMemory() int64 {
	resident := statusBytes("RssAnon")
	if resident > 0 {
		return resident
	}
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}

// watchMemory frees the memory of earlier work, and samples ownMemory until peak is called.
func watchMemory() (peak func() int64) {
	runtime.GC() // a sync.Pool keeps its slabs for one collection
	debug.FreeOSMemory()
	stop := make(chan struct{})
	result := make(chan int64)
	go func() {
		var most int64
		for {
			select {
			case <-time.After(100 * time.Millisecond):
				most = max(most, ownMemory())
			case <-stop:
				result <- max(most, ownMemory())
				return
			}
		}
	}()
	return func() int64 {
		close(stop)
		return <-result
	}
}
