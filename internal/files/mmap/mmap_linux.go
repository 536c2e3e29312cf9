package mmap

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
)

// Memory returns the number of bytes of memory available to this process: the machine's physical memory, or the
// cgroup limit of its container or batch job if that is lower.
func Memory() int64 {
	physical := int64(math.MaxInt64)
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		physical = int64(uint64(info.Totalram) * uint64(info.Unit))
	}
	return min(physical, cachedCgroupLimit())
}

// cachedCgroupLimit returns this process's cgroup memory limit. It is cached, because reading it takes longer than
// opening a shard.
var cachedCgroupLimit = sync.OnceValue(func() int64 { return cgroupLimit(os.DirFS("/")) })

// MaxFiles returns the number of files that a process can map at once. It leaves a sixteenth of the kernel's limit
// for other mappings.
func MaxFiles() int { return maxMaps() / 16 * 15 }

// maxMaps returns the kernel's per-process limit on memory mappings. The value is cached.
var maxMaps = sync.OnceValue(func() int {
	text, err := os.ReadFile("/proc/sys/vm/max_map_count")
	if n, wrong := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && wrong == nil {
		return n
	}
	return 65530 // the kernel's default
})

// explainMapError adds the likely cause to an ENOMEM error from mmap: too many mappings, rather than too little
// memory.
func explainMapError(err error) error {
	if !errors.Is(err, unix.ENOMEM) {
		return err
	}
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_AS, &limit) == nil && limit.Cur != unix.RLIM_INFINITY {
		return fmt.Errorf("%w: mapped files count toward the address space limit (ulimit -v) of %d MiB; raise that limit", err, limit.Cur>>20)
	}
	return fmt.Errorf("%w: the process may have reached its limit of %d memory mappings; "+
		"increase vm.max_map_count (sysctl -w vm.max_map_count=1048576), or write fewer, larger shards", err, maxMaps())
}

// Collapse moves b, a range of a mapped file, into huge pages if the kernel supports it.
func Collapse(b []byte) {
	if !portable.Enabled() {
		advise(b, unix.MADV_COLLAPSE)
	}
}

// adviseHuge requests transparent huge pages for b. Failure is ignored, since it affects only performance.
func adviseHuge(b []byte) {
	if !portable.Enabled() {
		advise(b, unix.MADV_HUGEPAGE)
	}
}

// populate faults in the pages of b from within a system call. It returns false if Linux-specific calls are disabled.
//
// It passes each page to rt_sigprocmask, which reads its argument before rejecting an invalid operation. This causes
// an ordinary page fault on every kernel version. MADV_POPULATE_READ would require Linux 5.14, and on 6.1 it does not
// count major faults, which callers use to detect waits for storage.
func populate(b []byte) bool {
	if portable.Enabled() {
		return false
	}
	const unknownOperation, signalSetBytes = ^uintptr(0), 8
	size := uintptr(os.Getpagesize())
	for page := Address(b) &^ (size - 1); len(b) > 0 && page < Address(b)+uintptr(len(b)); page += size {
		if _, _, errno := unix.Syscall6(unix.SYS_RT_SIGPROCMASK, unknownOperation, page, 0, signalSetBytes, 0, 0); errno == unix.EFAULT {
			break
		}
	}
	return true
}
