// Package devicetest tests implementations of [pinned.Device]. Only their authors need it: fill in
// a [Suite], and call [Suite.Run]. It doesn't need access to device memory from the host.
package devicetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

// Device is a pinned.Device with some methods for the tests.
type Device interface {
	pinned.Device
	// Compute queues work on the compute stream: wait for the duration busy,
	// then copy src to dst, which have the same length.
	Compute(dst, src pinned.Mem, busy time.Duration) error
	// Stall keeps the copy stream busy for a while. Later copies wait.
	Stall(busy time.Duration) error
	// Sync waits for everything queued on both streams.
	Sync() error
	// Read returns the content of device memory after everything queued.
	Read(pinned.Mem) ([]byte, error)
}

// Suite tests one kind of device.
type Suite struct {
	// New opens a device without allocated memory. The suite closes it.
	New func(t *testing.T) Device
	// Wrap, if not nil, runs each test. Set it to synctest.Test if the device simulates work with
	// time.Sleep. The tests then take no real time, and detect missing synchronization reliably.
	Wrap func(t *testing.T, test func(*testing.T))
	// Reported returns whether the device has detected missing synchronization since the
	// last call, as simulated devices can. It may be nil. Only SelfTest uses it.
	Reported func() bool
}

// busy is how long tests stall a stream to expose missing synchronization. It is much longer than
// the work that the host does in the meantime.
const busy = 100 * time.Millisecond

// Run runs all tests.
func (s Suite) Run(t *testing.T) {
	for _, test := range []struct {
		name string
		run  func(*fixture)
	}{
		{"memory", testMemory},
		{"copy", testCopies},
		{"wait with context", testWaitContext},
		{"delay compute", testDelayCompute},
		{"delay copies", testDelayCopies},
		{"streams that wait for each other", testChain},
		{"many copies at once", testManyCopies},
		{"concurrent use", testConcurrent},
		{"misuse", testMisuse},
		{"after close", testAfterClose},
		{"leaks", testLeaks},
		{"feeder", testFeeder},
	} {
		s.run(t, test.name, test.run)
	}
}

// SelfTest checks that Run can find faults in this kind of device. It runs a
// Feeder on a device that ignores DelayCompute, DelayCopies or Wait, and fails
// if the batches are still correct and Reported returns false. With -race, each of
// these faults is a data race if the race detector watches the device's memory.
func (s Suite) SelfTest(t *testing.T) {
	for _, ignore := range []string{"DelayCompute", "DelayCopies", "Wait"} {
		s.run(t, ignore, func(d *fixture) {
			// Slow down the stream that the ignored call would have waited for.
			slowCompute := ignore == "DelayCopies"
			wrong := d.feed(faulty{d.Device, ignore}, feederCase{steps: 8, slowCopies: !slowCompute, slowCompute: slowCompute})
			reported := s.Reported != nil && s.Reported()
			if len(wrong) == 0 && !reported { // wrong lists the batches that had incorrect data
				d.Errorf("the test suite failed to detect a device that ignores %s", ignore)
			}
		})
	}
}

// run runs test as a subtest, on a newly opened device.
func (s Suite) run(t *testing.T, name string, test func(*fixture)) {
	run := func(t *testing.T) {
		d := &fixture{T: t, Device: s.New(t)}
		defer d.end()
		test(d)
	}
	t.Run(name, func(t *testing.T) {
		if s.Wrap != nil {
			s.Wrap(t, run)
		} else {
			run(t)
		}
	})
}

// fixture is an open device and the memory that the test has allocated.
type fixture struct {
	*testing.T
	Device
	mu   sync.Mutex
	mem  []pinned.Mem
	host [][]byte
}

// check stops the test if err is not nil.
func (d *fixture) check(what string, err error) {
	d.Helper()
	if err != nil {
		d.Fatalf("%s: %v", what, err)
	}
}

// end frees the memory and closes the device.
func (d *fixture) end() {
	if err := d.Sync(); err != nil {
		d.Errorf("Sync: %v", err)
	}
	for _, m := range d.mem {
		if err := d.Free(m); err != nil {
			d.Errorf("Free: %v", err)
		}
	}
	for _, b := range d.host {
		if err := d.FreeHost(b); err != nil {
			d.Errorf("FreeHost: %v", err)
		}
	}
	if err := d.Close(); err != nil {
		d.Errorf("Close: %v", err)
	}
}

// alloc allocates device memory until the end of the test.
func (d *fixture) alloc(n int) pinned.Mem {
	d.Helper()
	m, err := d.Alloc(n)
	d.check("Alloc", err)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mem = append(d.mem, m)
	return m
}

// fill allocates host memory until the end of the test and fills it with a
// pattern.
func (d *fixture) fill(n int, seed int) []byte {
	d.Helper()
	b, err := d.AllocHost(n)
	d.check("AllocHost", err)
	copy(b, pattern(n, seed))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.host = append(d.host, b)
	return b
}

// copy starts a copy without waiting for it.
func (d *fixture) copy(dst pinned.Mem, src []byte) pinned.Fence {
	d.Helper()
	f, err := d.Copy(dst, src)
	d.check("Copy", err)
	return f
}

// write copies and waits.
func (d *fixture) write(dst pinned.Mem, src []byte) {
	d.Helper()
	d.check("Wait", d.copy(dst, src).Wait(context.Background()))
}

// compute queues work that waits for the duration busy, and then copies src to dst.
func (d *fixture) compute(dst, src pinned.Mem, busy time.Duration) {
	d.Helper()
	d.check("Compute", d.Compute(dst, src, busy))
}

// expect fails the test unless m contains want after all queued work has run.
func (d *fixture) expect(what string, m pinned.Mem, want []byte) {
	d.Helper()
	got, err := d.Read(m)
	d.check("Read", err)
	if !bytes.Equal(got, want) {
		d.Errorf("%s: data mismatch at byte %d of %d", what, firstDifference(got, want), len(got))
	}
}

// expectError fails the test if err is nil.
func (d *fixture) expectError(what string, err error) {
	d.Helper()
	if err == nil {
		d.Errorf("%s: expected an error, but got nil", what)
	}
}

// expectRunning fails the test if a copy has already finished.
func (d *fixture) expectRunning(what string, f pinned.Fence) {
	d.Helper()
	// With a cancelled context, Wait returns at once: nil if the copy has finished, and an error otherwise.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := f.Wait(ctx); !errors.Is(err, context.Canceled) {
		d.Errorf("%s must not block, but the copy had already finished when it returned (Wait returned %v)", what, err)
	}
}

// pattern returns n bytes of test data that depend on seed.
func pattern(n, seed int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*(2*seed+1) + i>>8 + seed)
	}
	return b
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// testMemory checks the size and alignment of allocations.
func testMemory(d *fixture) {
	for _, n := range []int{1, 63, 64, 4095, 4096, 1<<20 + 1, 5 << 20} {
		b := d.fill(n, n)
		if at := reflect.ValueOf(b).Pointer(); len(b) != n || at%batch.Align != 0 {
			d.Errorf("AllocHost(%d) returned the wrong size or alignment: %d bytes at address %#x", n, len(b), at)
		}
		m := d.alloc(n)
		at := m.Addr
		if m.Bytes != nil {
			at = reflect.ValueOf(m.Bytes).Pointer()
		}
		rightSize := m.Len == n && (m.Bytes == nil || len(m.Bytes) == n)
		aligned := at != 0 && at%batch.Align == 0
		if !rightSize || !aligned {
			d.Errorf("Alloc(%d) returned the wrong size or alignment: "+
				"%d bytes at address %#x (%d bytes accessible from the host)", n, m.Len, at, len(m.Bytes))
		}
	}
}

// testCopies checks that a copy changes exactly the bytes that it should. want mirrors the device memory.
func testCopies(d *fixture) {
	for _, n := range []int{1, 63, 4096, 3<<20 + 5} {
		dst, want := d.alloc(n+64), pattern(n+64, 1)
		d.write(dst, d.fill(n+64, 1))
		d.expect("a copy", dst, want)
		copy(want[64:], pattern(n, 2))
		d.write(dst.Slice(64, 64+n), d.fill(n, 2))
		d.expect("a copy to a slice", dst, want)
		copy(want, pattern(n, 3))
		d.write(dst, d.fill(n, 3))
		d.expect("a copy shorter than its destination", dst, want)
	}
	dst, ordinary := d.alloc(64), pattern(64, 4)
	d.write(dst, ordinary)
	d.write(dst, nil)
	d.write(dst.Slice(64, 64), nil)
	d.expect("a copy from the Go heap, then two empty ones", dst, ordinary)
}

// testWaitContext checks that a context interrupts Fence.Wait only while the copy is running.
func testWaitContext(d *fixture) {
	dst, gone := d.alloc(64), errors.New("gone")
	src := d.fill(64, 1)
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(gone)
	d.check("Stall", d.Stall(2*busy))
	f := d.copy(dst, src)
	if err := f.Wait(ctx); !errors.Is(err, gone) {
		d.Errorf("Wait with a cancelled context returned %v, want the context's cause", err)
	}
	soon, cancelSoon := context.WithTimeout(context.Background(), busy/4)
	defer cancelSoon()
	if err := f.Wait(soon); !errors.Is(err, context.DeadlineExceeded) {
		d.Errorf("Wait with a deadline returned %v, want %v", err, context.DeadlineExceeded)
	}
	for range 2 {
		d.check("Wait", f.Wait(context.Background()))
	}
	d.check("Wait for an ended copy with a cancelled context", f.Wait(ctx))
	d.check("DelayCompute of a copy that has ended", f.DelayCompute())
	d.expect("after Wait", dst, src)
}

// testDelayCompute checks that compute sees the data of a slow copy, without blocking the host.
func testDelayCompute(d *fixture) {
	slot, result := d.alloc(4096), d.alloc(4096)
	d.write(slot, d.fill(4096, 1))
	src := d.fill(4096, 2)
	d.check("Stall", d.Stall(busy))
	f := d.copy(slot, src)
	d.check("DelayCompute", f.DelayCompute())
	d.compute(result, slot, 0)
	d.expectRunning("DelayCompute", f)
	d.expect("compute queued after DelayCompute", result, src)
}

// testDelayCopies checks that a copy does not overwrite memory that slow compute has yet to read.
func testDelayCopies(d *fixture) {
	slot, result, later := d.alloc(4096), d.alloc(4096), d.alloc(4096)
	old, new := d.fill(4096, 1), d.fill(4096, 2)
	d.write(slot, old)
	d.compute(result, slot, busy)
	d.check("DelayCopies", d.DelayCopies())
	f := d.copy(slot, new)
	d.expectRunning("DelayCopies", f)
	d.check("DelayCompute", f.DelayCompute())
	d.compute(later, slot, 0)
	d.expect("compute queued before DelayCopies", result, old)
	d.expect("compute queued after the refill", later, new)

	// DelayCopies doesn't affect earlier copies.
	d.compute(result, slot, busy)
	first := d.copy(later, old)
	d.check("DelayCopies", d.DelayCopies())
	d.check("Wait", first.Wait(context.Background()))
	d.expect("a copy started before DelayCopies", later, old)
}

// testChain makes the two streams wait for each other many times, without blocking the host.
func testChain(d *fixture) {
	const rounds = 500
	slot, sum := d.alloc(64), d.alloc(64*rounds)
	src := d.fill(64*rounds, 1)
	d.compute(sum.Slice(0, 64), slot, busy)
	for k := range rounds {
		d.check("DelayCopies", d.DelayCopies())
		d.check("DelayCompute", d.copy(slot, src[64*k:64*k+64]).DelayCompute())
		d.compute(sum.Slice(64*k, 64*k+64), slot, 0)
	}
	d.expect("the chain", sum, src)
}

// testManyCopies checks that many fences can be outstanding, and can be used out of order.
func testManyCopies(d *fixture) {
	const slots, n = 64, 10_000
	in, out := d.alloc(slots*n), d.alloc(slots*n)
	src := d.fill(slots*n, 1)
	var fences []pinned.Fence
	for k := range slots {
		fences = append(fences, d.copy(in.Slice(k*n, k*n+n), src[k*n:k*n+n]))
	}
	for k := slots - 1; k >= 0; k-- {
		d.check("DelayCompute", fences[k].DelayCompute())
		d.compute(out.Slice(k*n, k*n+n), in.Slice(k*n, k*n+n), 0)
	}
	d.expect("all slots", out, src)
}

// testConcurrent uses the device from several goroutines.
func testConcurrent(d *fixture) {
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			if err := roundTrips(d.Device, g); err != nil {
				d.Errorf("goroutine %d: %v", g, err)
			}
		})
	}
	all.Wait()
}

// roundTrips copies data to the device and back, many times.
func roundTrips(h Device, seed int) error {
	for k := range 20 {
		n := 1000 + 100*seed + k
		src, err := h.AllocHost(n)
		if err != nil {
			return err
		}
		copy(src, pattern(n, seed+k))
		m, err := h.Alloc(2 * n)
		if err != nil {
			return err
		}
		f, err := h.Copy(m, src)
		if err != nil {
			return err
		}
		// The copy fills the first half of m, and compute then copies that to the second half.
		err = errors.Join(
			f.DelayCompute(),
			h.Compute(m.Slice(n, 2*n), m.Slice(0, n), 0),
			h.DelayCopies(),
			f.Wait(context.Background()),
		)
		if err != nil {
			return err
		}
		got, err := h.Read(m.Slice(n, 2*n))
		if err != nil {
			return err
		}
		if !bytes.Equal(got, pattern(n, seed+k)) {
			return fmt.Errorf("round trip %d: the data read from the device does not match the data written", k)
		}
		if err := errors.Join(h.Free(m), h.FreeHost(src)); err != nil {
			return err
		}
	}
	return nil
}

// testMisuse checks that invalid calls return errors and leave the device usable.
func testMisuse(d *fixture) {
	m, b := d.alloc(128), d.fill(128, 1)
	for _, n := range []int{0, -1, math.MinInt, math.MaxInt, math.MaxInt / 8} {
		_, err := d.Alloc(n)
		d.expectError(fmt.Sprintf("Alloc(%d)", n), err)
		_, err = d.AllocHost(n)
		d.expectError(fmt.Sprintf("AllocHost(%d)", n), err)
	}
	_, err := d.Copy(m.Slice(0, 100), b)
	d.expectError("a copy longer than its destination", err)
	if err != nil && !(strings.Contains(err.Error(), "128") && strings.Contains(err.Error(), "100")) {
		d.Errorf("error %q does not mention both the source and destination sizes", err)
	}
	foreign := pinned.Mem{Addr: 64, Bytes: make([]byte, 128), Len: 128}
	_, err = d.Copy(foreign, b)
	d.expectError("a copy to foreign memory", err)
	d.expectError("Free of foreign memory", d.Free(foreign))
	d.expectError("Free of no memory", d.Free(pinned.Mem{}))
	d.expectError("Free of the first half", d.Free(m.Slice(0, 64)))
	d.expectError("Free of the second half", d.Free(m.Slice(64, 128)))
	d.expectError("FreeHost of foreign memory", d.FreeHost(make([]byte, 128)))
	d.expectError("FreeHost of no memory", d.FreeHost(nil))
	d.expectError("FreeHost of the first half", d.FreeHost(b[:64]))
	d.expectError("FreeHost of the second half", d.FreeHost(b[64:]))

	again, err := d.Alloc(64)
	d.check("Alloc", err)
	d.check("Free", d.Free(again))
	d.expectError("Free twice", d.Free(again))
	_, err = d.Copy(again, b[:64])
	d.expectError("a copy to memory that was freed", err)
	host, err := d.AllocHost(64)
	d.check("AllocHost", err)
	d.check("FreeHost", d.FreeHost(host))
	d.expectError("FreeHost twice", d.FreeHost(host))

	d.write(m, b)
	d.expect("a copy after misuse", m, b)
}

// testAfterClose checks that a closed device finishes running copies, but rejects new work.
func testAfterClose(d *fixture) {
	m, b := d.alloc(64), d.fill(64, 1)
	d.check("Stall", d.Stall(busy))
	f := d.copy(m, b)
	d.expectError("Close with memory allocated", d.Close())
	d.check("Wait after Close", f.Wait(context.Background()))
	_, err := d.Alloc(64)
	d.expectError("Alloc after Close", err)
	_, err = d.AllocHost(64)
	d.expectError("AllocHost after Close", err)
	_, err = d.Copy(m, b)
	d.expectError("Copy after Close", err)
	d.expectError("DelayCopies after Close", d.DelayCopies())
	d.expectError("DelayCompute after Close", f.DelayCompute())
}

// testLeaks checks that Close reports memory that was not freed.
func testLeaks(d *fixture) {
	d.alloc(1000)
	d.alloc(2000)
	b := d.fill(70_000, 1)
	err := d.Close()
	d.expectError("a leak", err)
	// Expect 2 device allocations of 3000 bytes in total, and 1 host allocation of 70000 bytes.
	for _, want := range []string{"2", "3000", "1", "70000"} {
		if err != nil && !strings.Contains(err.Error(), want) {
			d.Errorf("error %q does not report the number and size of the leaked allocations: missing %s", err, want)
		}
	}
	// Memory stays valid until it is freed, and then Close succeeds.
	b[0]++
	for _, m := range d.mem {
		d.check("Free after Close", d.Free(m))
	}
	d.check("FreeHost after Close", d.FreeHost(b))
	d.mem, d.host = nil, nil
	d.check("Close when all is freed", d.Close())
}
