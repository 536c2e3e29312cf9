//go:build linux

package main

import (
	"fmt"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Shuffled rows are still read concurrently on older kernels: Linux 6.1 does not count page faults for
// MADV_POPULATE_READ, and versions before 5.14 reject it. The test simulates each case with a seccomp filter, in a
// subprocess because the filter cannot be removed.
func TestOlderKernels(t *testing.T) {
	const variable = "SLOWFS_TEST_ERRNO"
	v := mount(t, sparseTokens.writeToTempDir(t), 50*time.Millisecond)
	errno, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		for _, errno := range []syscall.Errno{0, syscall.EINVAL} {
			cmd := testBinaryCommand("reader", "-test.run=^TestOlderKernels$")
			cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%d", variable, errno))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("with the result %d: %v\n%s", errno, err, out)
			}
		}
		return
	}
	const (
		load, ifEqual         = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ
		number, thirdArgument = 0, 32 // offsets in seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: ifEqual, K: unix.SYS_MADVISE, Jf: 3},
		{Code: load, K: thirdArgument},
		{Code: ifEqual, K: unix.MADV_POPULATE_READ, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, err := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program))); err != 0 {
		t.Fatal(err)
	}
	if got := measureRowReads(t, v, "shuffled").MostInFlight; got < 24 {
		t.Errorf("shuffled rows had at most %d reads in flight", got)
	}
}
