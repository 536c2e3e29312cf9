package devicetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/pinned"
)

// This file tests how copies and compute are synchronized. Each test gets a fixture: a newly opened device,
// with helpers that stop the test on an error. hostBuffer(n, seed) allocates host memory that contains
// pattern(n, seed), write copies and waits, and expectContents checks the contents of device memory.
//
// To expose a missing wait, a test delays one stream by stallTime: the copy stream with Stall, or the compute stream
// with compute(dst, src, delay), which queues work that waits and then copies src to dst.

// testWaitContext checks that a context interrupts Fence.Wait only while the copy is running.
func testWaitContext(fx *fixture) {
	dst, gone := fx.alloc(64), errors.New("gone")
	src := fx.hostBuffer(64, 1)
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(gone)
	fx.check("Stall", fx.Stall(2*stallTime))
	f := fx.startCopy(dst, src)
	if err := f.Wait(ctx); !errors.Is(err, gone) {
		fx.Errorf("Wait with a cancelled context returned %v, want the context's cause", err)
	}
	soon, cancelSoon := context.WithTimeout(context.Background(), stallTime/4)
	defer cancelSoon()
	if err := f.Wait(soon); !errors.Is(err, context.DeadlineExceeded) {
		fx.Errorf("Wait with a deadline returned %v, want %v", err, context.DeadlineExceeded)
	}
	for range 2 {
		fx.check("Wait", f.Wait(context.Background()))
	}
	fx.check("Wait for an ended copy with a cancelled context", f.Wait(ctx))
	fx.check("DelayCompute of a copy that has ended", f.DelayCompute())
	fx.expectContents("after Wait", dst, src)
}

// testDelayCompute checks that DelayCompute makes the compute stream wait for a slow host-to-device copy without
// blocking the CPU.
func testDelayCompute(fx *fixture) {
	buffer, result := fx.alloc(4096), fx.alloc(4096)
	fx.write(buffer, fx.hostBuffer(4096, 1))
	src := fx.hostBuffer(4096, 2)
	fx.check("Stall", fx.Stall(stallTime))
	f := fx.startCopy(buffer, src)
	fx.check("DelayCompute", f.DelayCompute())
	fx.compute(result, buffer, 0)
	fx.expectRunning("DelayCompute", f)
	fx.expectContents("compute queued after DelayCompute", result, src)
}

// testDelayCopies checks that DelayCopies keeps a host-to-device copy from overwriting a buffer that a slow kernel has
// yet to read.
func testDelayCopies(fx *fixture) {
	buffer, result, later := fx.alloc(4096), fx.alloc(4096), fx.alloc(4096)
	oldData, newData := fx.hostBuffer(4096, 1), fx.hostBuffer(4096, 2)
	fx.write(buffer, oldData)
	fx.compute(result, buffer, stallTime)
	fx.check("DelayCopies", fx.DelayCopies())
	f := fx.startCopy(buffer, newData)
	fx.expectRunning("DelayCopies", f)
	fx.check("DelayCompute", f.DelayCompute())
	fx.compute(later, buffer, 0)
	fx.expectContents("compute queued before DelayCopies", result, oldData)
	fx.expectContents("compute queued after the refill", later, newData)

	// DelayCopies doesn't affect earlier copies.
	fx.compute(result, buffer, stallTime)
	first := fx.startCopy(later, oldData)
	fx.check("DelayCopies", fx.DelayCopies())
	fx.check("Wait", first.Wait(context.Background()))
	fx.expectContents("a copy started before DelayCopies", later, oldData)
}

// testAlternatingStreams checks that data stays intact when the copy and compute streams repeatedly wait for each other
// to share a single buffer.
func testAlternatingStreams(fx *fixture) {
	const rounds = 500
	// Each round passes the next 64 bytes of src through the same buffer into result.
	buffer, result := fx.alloc(64), fx.alloc(64*rounds)
	src := fx.hostBuffer(64*rounds, 1)
	fx.compute(result.Slice(0, 64), buffer, stallTime) // makes all rounds queue up
	for k := range rounds {
		fx.check("DelayCopies", fx.DelayCopies())
		fx.check("DelayCompute", fx.startCopy(buffer, src[64*k:64*k+64]).DelayCompute())
		fx.compute(result.Slice(64*k, 64*k+64), buffer, 0)
	}
	fx.expectContents("the chain", result, src)
}

// testManyCopies checks that many copies can be in flight at once and that their fences can be used out of order.
func testManyCopies(fx *fixture) {
	const pieces, n = 64, 10_000
	in, out := fx.alloc(pieces*n), fx.alloc(pieces*n)
	src := fx.hostBuffer(pieces*n, 1)
	var fences []pinned.Fence
	for k := range pieces {
		fences = append(fences, fx.startCopy(in.Slice(k*n, k*n+n), src[k*n:k*n+n]))
	}
	for k := pieces - 1; k >= 0; k-- {
		fx.check("DelayCompute", fences[k].DelayCompute())
		fx.compute(out.Slice(k*n, k*n+n), in.Slice(k*n, k*n+n), 0)
	}
	fx.expectContents("all pieces", out, src)
}

// testConcurrent checks that the device is safe for concurrent use by multiple goroutines.
func testConcurrent(fx *fixture) {
	var all sync.WaitGroup
	for g := range 8 {
		all.Go(func() {
			if err := checkRoundTrips(fx.Device, g); err != nil {
				fx.Errorf("goroutine %d: %v", g, err)
			}
		})
	}
	all.Wait()
}

// checkRoundTrips repeatedly copies test data derived from seed to dev and back. It returns an error if a call fails or
// the data changes.
func checkRoundTrips(dev Device, seed int) error {
	for k := range 20 {
		n := 1000 + 100*seed + k
		src, err := dev.AllocHost(n)
		if err != nil {
			return err
		}
		copy(src, pattern(n, seed+k))
		m, err := dev.Alloc(2 * n)
		if err != nil {
			return err
		}
		f, err := dev.Copy(m, src)
		if err != nil {
			return err
		}
		// The copy fills the first half of m, and compute then copies that to the second half.
		err = errors.Join(
			f.DelayCompute(),
			dev.Compute(m.Slice(n, 2*n), m.Slice(0, n), 0),
			dev.DelayCopies(),
			f.Wait(context.Background()),
		)
		if err != nil {
			return err
		}
		got, err := dev.Read(m.Slice(n, 2*n))
		if err != nil {
			return err
		}
		if !bytes.Equal(got, pattern(n, seed+k)) {
			return fmt.Errorf("round trip %d: the data read from the device does not match the data written", k)
		}
		if err := errors.Join(dev.Free(m), dev.FreeHost(src)); err != nil {
			return err
		}
	}
	return nil
}
