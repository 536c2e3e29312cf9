package devicetest

import (
	"context"
	"fmt"
	"math"
	"reflect"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

// This file tests allocation, copies, and invalid calls. Each test gets a fixture: a newly opened device,
// with helpers that stop the test on an error. hostBuffer(n, seed) allocates host memory that contains
// pattern(n, seed), write copies and waits, and expectContents checks the contents of device memory.

// testMemory checks the size and alignment of allocations.
func testMemory(fx *fixture) {
	for _, n := range []int{1, 63, 64, 4095, 4096, 1<<20 + 1, 5 << 20} {
		b := fx.hostBuffer(n, n)
		if at := reflect.ValueOf(b).Pointer(); len(b) != n || at%batch.Align != 0 {
			fx.Errorf("AllocHost(%d) returned the wrong size or alignment: %d bytes at address %#x", n, len(b), at)
		}
		m := fx.alloc(n)
		at := m.Addr
		if m.Bytes != nil {
			at = reflect.ValueOf(m.Bytes).Pointer()
		}
		rightSize := m.Len == n && (m.Bytes == nil || len(m.Bytes) == n)
		aligned := at != 0 && at%batch.Align == 0
		if !rightSize || !aligned {
			fx.Errorf("Alloc(%d) returned the wrong size or alignment: "+
				"%d bytes at address %#x (%d bytes accessible from the host)", n, m.Len, at, len(m.Bytes))
		}
	}
}

// testCopies checks that a host-to-device copy overwrites exactly its destination range and leaves the surrounding
// bytes unchanged.
func testCopies(fx *fixture) {
	for _, n := range []int{1, 63, 4096, 3<<20 + 5} {
		dst, want := fx.alloc(n+64), pattern(n+64, 1)
		fx.write(dst, fx.hostBuffer(n+64, 1))
		fx.expectContents("a copy", dst, want)
		copy(want[64:], pattern(n, 2))
		fx.write(dst.Slice(64, 64+n), fx.hostBuffer(n, 2))
		fx.expectContents("a copy to a slice", dst, want)
		copy(want, pattern(n, 3))
		fx.write(dst, fx.hostBuffer(n, 3))
		fx.expectContents("a copy shorter than its destination", dst, want)
	}
	dst, ordinary := fx.alloc(64), pattern(64, 4)
	fx.write(dst, ordinary)
	fx.write(dst, nil)
	fx.write(dst.Slice(64, 64), nil)
	fx.expectContents("a copy from the Go heap, then two empty ones", dst, ordinary)
}

// testMisuse checks that invalid calls return errors and leave the device usable.
func testMisuse(fx *fixture) {
	m, b := fx.alloc(128), fx.hostBuffer(128, 1)
	for _, n := range []int{0, -1, math.MinInt, math.MaxInt, math.MaxInt / 8} {
		_, err := fx.Alloc(n)
		fx.expectError(fmt.Sprintf("Alloc(%d)", n), err)
		_, err = fx.AllocHost(n)
		fx.expectError(fmt.Sprintf("AllocHost(%d)", n), err)
	}
	_, err := fx.Copy(m.Slice(0, 100), b)
	fx.expectError("a copy longer than its destination", err)
	if err != nil && !(strings.Contains(err.Error(), "128") && strings.Contains(err.Error(), "100")) {
		fx.Errorf("error %q does not mention both the source and destination sizes", err)
	}
	foreign := pinned.Mem{Addr: 64, Bytes: make([]byte, 128), Len: 128}
	_, err = fx.Copy(foreign, b)
	fx.expectError("a copy to foreign memory", err)
	fx.expectError("Free of foreign memory", fx.Free(foreign))
	fx.expectError("Free of no memory", fx.Free(pinned.Mem{}))
	fx.expectError("Free of the first half", fx.Free(m.Slice(0, 64)))
	fx.expectError("Free of the second half", fx.Free(m.Slice(64, 128)))
	fx.expectError("FreeHost of foreign memory", fx.FreeHost(make([]byte, 128)))
	fx.expectError("FreeHost of no memory", fx.FreeHost(nil))
	fx.expectError("FreeHost of the first half", fx.FreeHost(b[:64]))
	fx.expectError("FreeHost of the second half", fx.FreeHost(b[64:]))

	again, err := fx.Alloc(64)
	fx.check("Alloc", err)
	fx.check("Free", fx.Free(again))
	fx.expectError("Free twice", fx.Free(again))
	_, err = fx.Copy(again, b[:64])
	fx.expectError("a copy to memory that was freed", err)
	host, err := fx.AllocHost(64)
	fx.check("AllocHost", err)
	fx.check("FreeHost", fx.FreeHost(host))
	fx.expectError("FreeHost twice", fx.FreeHost(host))

	fx.write(m, b)
	fx.expectContents("a copy after misuse", m, b)
}

// testAfterClose checks that a closed device finishes running copies, but rejects new work.
func testAfterClose(fx *fixture) {
	m, b := fx.alloc(64), fx.hostBuffer(64, 1)
	fx.check("Stall", fx.Stall(stallTime))
	f := fx.startCopy(m, b)
	fx.expectError("Close with memory allocated", fx.Close())
	fx.check("Wait after Close", f.Wait(context.Background()))
	_, err := fx.Alloc(64)
	fx.expectError("Alloc after Close", err)
	_, err = fx.AllocHost(64)
	fx.expectError("AllocHost after Close", err)
	_, err = fx.Copy(m, b)
	fx.expectError("Copy after Close", err)
	fx.expectError("DelayCopies after Close", fx.DelayCopies())
	fx.expectError("DelayCompute after Close", f.DelayCompute())
}

// testLeaks checks that Close reports memory that was not freed.
func testLeaks(fx *fixture) {
	fx.alloc(1000)
	fx.alloc(2000)
	b := fx.hostBuffer(70_000, 1)
	err := fx.Close()
	fx.expectError("a leak", err)
	// Expect 2 device allocations of 3000 bytes in total, and 1 host allocation of 70000 bytes.
	for _, want := range []string{"2", "3000", "1", "70000"} {
		if err != nil && !strings.Contains(err.Error(), want) {
			fx.Errorf("error %q does not report the number and size of the leaked allocations: missing %s", err, want)
		}
	}
	// Memory stays valid until it is freed, and then Close succeeds.
	b[0]++
	for _, m := range fx.deviceBuffers {
		fx.check("Free after Close", fx.Free(m))
	}
	fx.check("FreeHost after Close", fx.FreeHost(b))
	fx.deviceBuffers, fx.hostBuffers = nil, nil
	fx.check("Close when all is freed", fx.Close())
}
