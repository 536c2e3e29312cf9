// Package kerneltest tests vector kernels against their portable twins. The same tests check AVX2
// on x86-64 and NEON on arm64.
//
// Assembly checks no bounds, so the tests do. They put each slice directly after a protected page,
// then directly before one, and then at an unaligned address. A stray read or write faults at the
// protected page, and a stray write on the other side changes canary bytes.
package kerneltest

import (
	"bytes"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/cpu"
)

// Portably calls f with the vector kernels turned off. No other test may run meanwhile.
func Portably(f func()) {
	hadAVX2, hadNEON := cpu.X86.HasAVX2, cpu.ARM64.HasASIMD
	defer func() { cpu.X86.HasAVX2, cpu.ARM64.HasASIMD = hadAVX2, hadNEON }()
	cpu.X86.HasAVX2, cpu.ARM64.HasASIMD = false, false
	f()
}

// A Call copies its arguments with [Place], passes them to a function that chooses between a kernel
// and its twin, and returns the result.
type Call func() []byte

// Compare fails the test unless the kernel gives the result of its twin, and stays inside its
// slices. The format and its arguments describe the call.
func (m *Memory) Compare(call Call, format string, args ...any) {
	m.t.Helper()
	var want []byte
	Portably(func() {
		m.reset(unaligned)
		want = bytes.Clone(call())
	})
	for _, where := range []placement{afterGuard, beforeGuard, unaligned} {
		m.reset(where)
		var got []byte
		problem := ""
		switch frame, faulted := faultOf(func() { got = call() }); {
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

// RequireKernel fails the test unless a call runs assembly, so that Compare doesn't compare the twin
// with itself. It gives the call only protected memory, and looks at which function faults. It does
// nothing on processors that have no kernels.
func (m *Memory) RequireKernel(call Call, name string) {
	m.t.Helper()
	if !cpu.X86.HasAVX2 && runtime.GOARCH != "arm64" {
		return
	}
	m.reset(inGuard)
	frame, _ := faultOf(func() { call() })
	if !strings.HasSuffix(frame.File, ".s") || !strings.Contains(frame.Function, "/shards/images") {
		m.t.Fatalf("%s did not run an assembly kernel: the first function to access its slices was %q", name, frame.Function)
	}
}

// faultOf calls f, and returns the function that touched protected memory, if any.
func faultOf(f func()) (frame runtime.Frame, faulted bool) {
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
