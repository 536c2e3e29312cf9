// Package cudasim simulates an NVIDIA GPU for tests. The script run builds C
// libraries that replace NVIDIA's driver, NCCL, NVML and cuBLAS. With this
// package, tests read what the simulated driver reports. It is stricter than a
// GPU: it reports all work that CUDA doesn't order, even if nothing went wrong.
package cudasim

import (
	"fmt"
	"os"
	"sync"
	"testing"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
)

// Stats has the counts of a process, and the resources that are allocated.
type Stats struct {
	Violations, Calls, Operations, Launches                              uint64 // since the start
	Memories, MemoryBytes, Pinned, PinnedBytes, Streams, Events, Modules uint64
}

// Live lists the allocated resources; "" if there are none.
func (s Stats) Live() string {
	if s.Memories+s.Pinned+s.Streams+s.Events+s.Modules == 0 {
		return ""
	}
	return fmt.Sprintf("device memory: %d (%d bytes), page-locked memory: %d (%d bytes), streams: %d, events: %d, modules: %d",
		s.Memories, s.MemoryBytes, s.Pinned, s.PinnedBytes, s.Streams, s.Events, s.Modules)
}

type driver struct {
	stats     func(*Stats)
	violation func(int32, *byte, uintptr) int32
	reset     func()
	failAt    func(uint64, int32)
	failed    func() string
	detector  func(string, int32) int32
}

// load starts the driver and returns it, or nil if it isn't a
// simulated one.
var load = sync.OnceValue(func() *driver {
	lib, err := nvidia.Driver()
	if err != nil {
		return nil
	}
	d := new(driver)
	for name, f := range map[string]any{
		"cudasim_stats": &d.stats, "cudasim_violation": &d.violation, "cudasim_reset": &d.reset,
		"cudasim_fail_at": &d.failAt, "cudasim_failed": &d.failed, "cudasim_detector": &d.detector,
	} {
		if lib.Address(name) == 0 {
			return nil
		}
		lib.Bind(f, name)
	}
	lib.Call("cuInit", 0) // it reads the SIM_ variables, which must not undo a call of Detector
	return d
})

// Present reports whether this process uses the simulated driver.
func Present() bool { return load() != nil }

// Now returns the current counts.
func Now() (s Stats) {
	if d := load(); d != nil {
		d.stats(&s)
	}
	return s
}

// Violations returns the first 64 mistakes that were reported since the last
// Reset.
func Violations() (texts []string) {
	d := load()
	for d != nil {
		var b [500]byte
		n := d.violation(int32(len(texts)), unsafe.SliceData(b[:]), uintptr(len(b)))
		if n < 0 {
			break
		}
		texts = append(texts, string(b[:min(int(n), len(b)-1)]))
	}
	return texts
}

// Reset removes all violations, also from the report of the script run. A test
// calls it after planting mistakes.
func Reset() {
	if d := load(); d != nil {
		d.reset()
		if report := os.Getenv("SIM_REPORT"); report != "" {
			os.Truncate(report, 0)
		}
	}
}

// FailAt makes the n-th call of the driver from now fail with a code. With n =
// 0, none fails. After a code from 700 to 719 all further calls fail, as if the
// GPU was lost.
func FailAt(n int, code int) {
	if d := load(); d != nil {
		d.failAt(uint64(n), int32(code))
	}
}

// Failed returns the function that failed because of FailAt; "" if none has
// yet.
func Failed() string {
	if d := load(); d != nil {
		return d.failed()
	}
	return ""
}

// Detector turns a detector on or off: clocks, guard, checksum, poison, leaks,
// handles, addresses or strict. restore turns it back.
func Detector(name string, on bool) (restore func()) {
	d := load()
	if d == nil {
		return func() {}
	}
	set := func(on bool) int32 {
		n := int32(0)
		if on {
			n = 1
		}
		return d.detector(name, n)
	}
	was := set(on)
	if was < 0 {
		panic("cudasim: unknown detector " + name)
	}
	return func() { set(was == 1) }
}

// Main runs the tests of a package. It fails if they leave a violation, or
// anything on the simulated GPUs.
func Main(m *testing.M) int {
	code := m.Run()
	for _, v := range Violations() {
		os.Stderr.WriteString("cudasim: unexpected violation: " + v + "\n")
		code = 1
	}
	if live := Now().Live(); live != "" {
		os.Stderr.WriteString("cudasim: leaked resources: " + live + "\n")
		code = 1
	}
	return code
}
