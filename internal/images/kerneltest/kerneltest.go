// Package kerneltest tests SIMD assembly functions, called kernels, against their portable Go implementations. The
// same tests cover AVX2 on x86-64 and NEON on arm64.
//
// Assembly has no bounds checks, so the tests look for out-of-bounds accesses. They place each slice directly after a
// protected guard page, then directly before one, and then at an unaligned address. A stray read or write faults on
// the guard page, and a stray write on the other side overwrites canary bytes.
package kerneltest

import (
	"bytes"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/cpu"
)

// WithoutSIMD calls f with the SIMD kernels disabled. It changes global state, so no other test may run concurrently.
func WithoutSIMD(f func()) {
	hadAVX2, hadNEON := cpu.X86.HasAVX2, cpu.ARM64.HasASIMD
	defer func() { cpu.X86.HasAVX2, cpu.ARM64.HasASIMD = hadAVX2, hadNEON }()
	cpu.X86.HasAVX2, cpu.ARM64.HasASIMD = false, false
	f()
}

// A Call invokes the function under test and returns its output. It must copy every slice argument with [Place]. The
// function under test must dispatch to either a SIMD kernel or the portable implementation, based on the CPU's
// features.
type Call func() []byte

// Compare runs call with and without SIMD. It fails the test if the results differ, or if the kernel accesses memory
// outside its slices. format and args describe the call in the failure message.
func (m *Memory) Compare(call Call, format string, args ...any) {
	m.t.Helper()
	var want []byte
	WithoutSIMD(func() {
		m.reset(unaligned)
		want = bytes.Clone(call())
	})
	for _, where := range []placement{afterGuard, beforeGuard, unaligned} {
		m.reset(where)
		var got []byte
		problem := ""
		switch frame, faulted := catchFault(func() { got = call() }); {
		case faulted:
			problem = fmt.Sprintf("%s:%d accessed memory outside a slice", frame.File, frame.Line)
		case !m.canariesIntact():
			problem = "the kernel wrote outside a slice"
		case !bytes.Equal(got, want):
			problem = fmt.Sprintf("got %v, want %v", got, want)
		default:
			continue
		}
		m.t.Fatalf("%s, with slices %s: %s", fmt.Sprintf(format, args...), where, problem)
	}
}

// RequireKernel fails the test unless call runs assembly code, which ensures that Compare does not compare the
// portable implementation with itself. It places all slices in protected memory, and checks which function faults. It
// does nothing on CPUs without SIMD kernels.
func (m *Memory) RequireKernel(call Call, name string) {
	m.t.Helper()
	if !cpu.X86.HasAVX2 && runtime.GOARCH != "arm64" {
		return
	}
	m.reset(inGuard)
	frame, _ := catchFault(func() { call() })
	if !strings.HasSuffix(frame.File, ".s") || !strings.Contains(frame.Function, "/internal/images") {
		m.t.Fatalf("%s did not run an assembly kernel: the first function to access its slices was %q", name, frame.Function)
	}
}

// catchFault calls f, and reports whether it caused a memory fault. If so, it also returns the stack frame of the
// faulting function.
func catchFault(f func()) (frame runtime.Frame, faulted bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		if _, faulted = r.(interface{ Addr() uintptr }); !faulted {
			panic(r)
		}
		stack := make([]uintptr, 16)
		frames := runtime.CallersFrames(stack[:runtime.Callers(0, stack)])
		for more := true; more && frame.Function != "runtime.sigpanic"; {
			frame, more = frames.Next()
		}
		frame, _ = frames.Next()
	}()
	f()
	return frame, false
}
