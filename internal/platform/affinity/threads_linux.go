package affinity

import (
	"errors"
	"math/bits"
	"os"
	"strconv"
	"syscall"
	"unsafe"
)

// A cpuMask has one bit for each CPU, as the kernel's cpu_set_t does. This file makes the system calls itself, because
// package loader must not depend on golang.org/x/sys.
type cpuMask [maxCPUs / bits.UintSize]uint

const maxCPUs = 1024

// call passes the mask to sched_getaffinity or sched_setaffinity for the given thread.
func (m *cpuMask) call(number uintptr, thread int) error {
	if _, _, errno := syscall.RawSyscall(number, uintptr(thread), unsafe.Sizeof(*m), uintptr(unsafe.Pointer(m))); errno != 0 {
		return errno
	}
	return nil
}

func processCPUs(pid int) (cpus CPUs) {
	var mask cpuMask
	if mask.call(syscall.SYS_SCHED_GETAFFINITY, pid) != nil {
		return nil
	}
	for cpu := range maxCPUs {
		if mask[cpu/bits.UintSize]&(1<<(cpu%bits.UintSize)) != 0 {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
}

// bindThreads restricts every thread of this process to cpus. The system call affects one thread, and
// syscall.AllThreadsSyscall does not work with cgo. A thread that is not bound yet may start another, so bindThreads
// repeats until it finds no new thread.
func bindThreads(cpus CPUs) error {
	var mask cpuMask
	for _, cpu := range cpus {
		mask[cpu/bits.UintSize] |= 1 << (cpu % bits.UintSize)
	}
	isBound := map[int]bool{}
	for {
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		boundBefore := len(isBound)
		for _, thread := range threads {
			id, err := strconv.Atoi(thread.Name())
			if err != nil || isBound[id] {
				continue
			}
			if err := mask.call(syscall.SYS_SCHED_SETAFFINITY, id); err != nil && !errors.Is(err, syscall.ESRCH) { // ESRCH: the thread has exited
				return err
			}
			isBound[id] = true
		}
		if len(isBound) == boundBefore {
			return nil
		}
	}
}
