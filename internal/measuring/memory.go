package measuring

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strings"
)

// PeakMemory returns the peak resident set size of this process in bytes. On systems other than Linux, it returns the
// memory that the Go runtime has obtained from the OS.
func PeakMemory() int64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return cmp.Or(StatusBytes("VmHWM"), int64(m.Sys))
}

// StatusBytes returns the named field of /proc/self/status in bytes, or 0 if it is unavailable.
func StatusBytes(name string) int64 {
	status, _ := os.ReadFile("/proc/self/status")
	return ParseProcSize(status, name)
}

// ParseProcSize finds the named field, such as "VmHWM: 12 kB", in the contents of a /proc file. It returns the value
// in bytes, or 0 if the field is missing.
func ParseProcSize(contents []byte, name string) int64 {
	_, rest, _ := strings.Cut(string(contents), name+":")
	var kilobytes int64
	_, _ = fmt.Sscan(rest, &kilobytes)
	return kilobytes << 10
}
