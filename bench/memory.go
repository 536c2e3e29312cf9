package bench

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

// anonymousMemory returns the resident memory of this process in bytes, excluding memory-mapped files, which the OS
// can evict at any time. On systems other than Linux, it returns the memory held by the Go runtime.
func anonymousMemory() int64 {
	resident := measuring.StatusBytes("RssAnon")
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
