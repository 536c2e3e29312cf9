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

// Memory returns how much memory this process can use: all of the machine's, or
// less in a container or a scheduler's job.
func Memory() int64 {
	least := int64(math.MaxInt64)
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		least = int64(uint64(info.Totalram) * uint64(info.Unit))
	}
	return min(least, ownLimit())
}

// ownLimit is read once, since that takes longer than opening a shard.
var ownLimit = sync.OnceValue(func() int64 { return cgroupLimit(os.DirFS("/")) })

// MaxFiles returns how many files a process can map. It leaves some mappings for
// memory.
func MaxFiles() int { return maxMaps() / 16 * 15 }

// maxMaps returns the kernel's limit of mappings in a process. It is read once.
var maxMaps = sync.OnceValue(func() int {
	text, err := os.ReadFile("/proc/sys/vm/max_map_count")
	if n, wrong := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && wrong == nil {
		return n
	}
	return 65530 // the kernel's default
})

// explain adds the likely cause to ENOMEM: too many mappings, not too little
// memory.
func explain(err error) error {
	if errors.Is(err, unix.ENOMEM) {
		return fmt.Errorf("%w: the process may have reached its limit of %d memory mappings; "+
			"increase vm.max_map_count (sysctl -w vm.max_map_count=1048576), or write fewer, larger shards", err, maxMaps())
	}
	return err
}

// Collapse moves a part of a mapped file into huge pages, if the kernel can.
func Collapse(b []byte) {
	if !portable.Chosen() {
		advise(b, unix.MADV_COLLAPSE)
	}
}

// adviseHuge asks for huge pages. If they are switched off, memory is only
// slower to touch.
func adviseHuge(b []byte) {
	if !portable.Chosen() {
		advise(b, unix.MADV_HUGEPAGE)
	}
}

// populate implements Populate. It lets the kernel read a word of each page: rt_sigprocmask copies its argument before
// it refuses an unknown operation. That is an ordinary page fault on every kernel. MADV_POPULATE_READ would need
// Linux 5.14, and in 6.1 it counts no major fault, so callers couldn't tell that it has waited for storage.
func populate(b []byte) bool {
	if portable.Chosen() {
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
