package workload

import (
	"fmt"
	"os"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// availableMemory returns how many bytes can be allocated without swapping or exceeding the container's limit. ok is
// false on systems other than Linux.
func availableMemory() (n int64, ok bool) {
	text, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(text)) {
		var kB int64
		if k, _ := fmt.Sscanf(line, "MemAvailable: %d kB", &kB); k == 1 {
			n, ok = kB<<10, true
		}
	}
	limit, limited := readCgroupValue("/sys/fs/cgroup/memory.max")
	used, _ := readCgroupValue("/sys/fs/cgroup/memory.current")
	cached, _ := readCgroupValue("/sys/fs/cgroup/memory.stat", "inactive_file")
	if limited {
		n = min(n, limit-used+cached)
	}
	return min(n, mmap.Memory()), ok // mmap.Memory also accounts for nested cgroup limits
}

// readCgroupValue reads an integer from a cgroup file. If name is given, it reads the value on the line that starts
// with that name. ok is false if there is no numeric value.
func readCgroupValue(file string, name ...string) (n int64, ok bool) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if len(name) > 0 {
			var found bool
			if line, found = strings.CutPrefix(line, name[0]+" "); !found {
				continue
			}
		}
		k, _ := fmt.Sscan(line, &n)
		return n, k == 1 // false if the value is "max"
	}
	return 0, false
}
