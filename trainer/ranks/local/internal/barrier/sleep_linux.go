package barrier

import (
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// WakeCount returns the number of times that Wake has been called.
func (b Barrier) WakeCount() uint32 { return b.wakeCount.Load() }

// Wake wakes all sleeping ranks.
func (b Barrier) Wake() {
	b.wakeCount.Add(1)
	if b.sleepers.Load() != 0 {
		futex(&b.wakeCount, futexWake, MaxRanks, nil)
	}
}

// Sleep blocks until WakeCount differs from wakeCount or d has elapsed. It may also return spuriously.
func (b Barrier) Sleep(wakeCount uint32, d time.Duration) {
	timeout := unix.NsecToTimespec(int64(d))
	b.sleepers.Add(1)
	futex(&b.wakeCount, futexWait, wakeCount, &timeout)
	b.sleepers.Add(^uint32(0))
}

// Yield lets other threads run on this processor.
func (b Barrier) Yield() { unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }

// Operation codes for futex(2). They omit FUTEX_PRIVATE_FLAG, so they work across processes.
const (
	futexWait = 0
	futexWake = 1
)

// futex invokes the futex(2) system call. It ignores errors, because callers recheck their condition anyway.
func futex(word *atomic.Uint32, op int, val uint32, timeout *unix.Timespec) {
	unix.Syscall6(unix.SYS_FUTEX, uintptr(unsafe.Pointer(word)), uintptr(op), uintptr(val), uintptr(unsafe.Pointer(timeout)), 0, 0)
}
