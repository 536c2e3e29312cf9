package memory

import (
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/platform/cgroup"
	"github.com/shardfeed/shardfeed/internal/platform/kernelfile"
)

// unlimited is a size above every real limit. cgroups v1 and getrlimit report a huge number if there is no limit.
const unlimited = 1 << 60

// addressMargin is the address space that must stay free. Go's heap grows in steps of 64 MiB, and each new thread needs
// a stack.
const addressMargin = 96 << 20

func readLimits(h heap) []limit {
	root := os.DirFS("/")
	limits := containerLimits(root, h)
	var rlimit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_AS, &rlimit) == nil && rlimit.Cur < unlimited {
		limits = append(limits, addressLimit(root, h, int64(rlimit.Cur)))
	}
	return limits
}

// addressLimit returns the state of ulimit -v, which is total bytes.
func addressLimit(root fs.FS, h heap, total int64) limit {
	unmapped := total - findNumber(kernelfile.Read(root, "/proc/self/status"), "VmSize:")<<10 - addressMargin
	// The idle part of the heap may be fragmented, so a large allocation cannot count on all of it.
	free := max(unmapped, (max(0, unmapped)+h.idle)/2)
	capacity := max(0, unmapped) + h.idle + h.used
	target := max(capacity/2, capacity-1<<30, 64<<20) // leave room for fragmentation and mapped shards
	return limit{name: "the address space limit (ulimit -v)", total: total, free: free, capacity: capacity, heapTarget: target}
}

// containerLimits returns the state of each memory limit of this process's cgroup and its ancestors. The page cache
// counts as free, because the kernel reclaims it.
func containerLimits(root fs.FS, h heap) (limits []limit) {
	for _, dir := range cgroup.Dirs(root, "memory") {
		read := func(name string) string { return kernelfile.Read(root, path.Join(dir, name)) }
		total := min(parseLimit(read("memory.max")), parseLimit(read("memory.limit_in_bytes")))
		if total >= unlimited {
			continue
		}
		stat := read("memory.stat")
		v1, v2 := findNumber(stat, "total_rss")+findNumber(stat, "total_shmem"), findNumber(stat, "anon")+findNumber(stat, "shmem")
		// The heap replaces this process's resident memory in the sum, because its untouched pages will be needed too.
		others := max(0, max(v1, v2)-findNumber(kernelfile.Read(root, "/proc/self/status"), "RssAnon:")<<10)
		swap := min(findNumber(kernelfile.Read(root, "/proc/meminfo"), "SwapFree:")<<10,
			parseLimit(read("memory.swap.max")), parseLimit(read("memory.memsw.limit_in_bytes"))-total)
		capacity := total + swap - others
		target := total / 10 * 9 // the target lasts for the whole run, so it ignores what other processes use now
		limits = append(limits, limit{name: "the container's memory limit", total: total, free: capacity - h.used, capacity: capacity, heapTarget: target})
	}
	return limits
}

// parseLimit parses the content of a cgroup's limit file, which is "max" or empty if there is no limit.
func parseLimit(text string) int64 {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n
	}
	return math.MaxInt64
}

// findNumber returns the number on the line of text whose first word is key, or 0 if there is none.
func findNumber(text, key string) int64 {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == key {
			n, _ := strconv.ParseInt(words[1], 10, 64)
			return n
		}
	}
	return 0
}
