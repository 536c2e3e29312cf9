package devicetest

import (
	"bytes"
	"context"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

// A feederCase is a test case that runs a pinned.Feeder and verifies every batch on the device.
type feederCase struct {
	steps, depth int  // batches per epoch, and FeederConfig.Depth
	slowCopies   bool // stall the copy stream before each batch
	slowCompute  bool // stall the compute stream for each batch
	direct       bool // also read each batch from the host, if the memory is accessible
}

// testFeeder runs a Feeder on d, the device under test, with various depths and delays.
func testFeeder(d *fixture) {
	for _, f := range []feederCase{
		{steps: 0}, {steps: 1}, {steps: 9},
		{steps: 9, depth: 1}, {steps: 9, depth: 5}, {steps: 3, depth: 5},
		{steps: 9, slowCopies: true}, {steps: 9, slowCompute: true},
		{steps: 5, depth: 3, slowCopies: true, slowCompute: true}, {steps: 5, depth: 1, slowCopies: true, slowCompute: true},
		{steps: 3, slowCopies: true, direct: true}, {steps: 4, slowCompute: true, direct: true},
	} {
		if wrong := d.feed(d.Device, f); len(wrong) > 0 {
			d.Errorf("test case %+v: batches %v have incorrect data", f, wrong)
		}
	}
}

// feed runs a Feeder for two epochs, leaving the first one halfway through. It returns the steps whose data
// was incorrect.
func (d *fixture) feed(dev pinned.Device, f feederCase) (wrong []batch.Step) {
	// For each batch, d.compute queues work that copies it to its own result buffer, to be checked at the end.
	// Allocate these buffers first, because allocating may synchronize the device.
	epochs := [2][]pinned.Mem{make([]pinned.Mem, (f.steps+1)/2), make([]pinned.Mem, f.steps)}
	for _, results := range epochs {
		for k := range results {
			results[k] = d.alloc(size(k, f.steps))
		}
	}
	pool := pinned.NewPool(dev, pinned.PoolConfig{Poison: true})
	feeder := pinned.NewFeeder(d.source(pool, f), dev, pinned.FeederConfig{Depth: f.depth})
	for epoch, results := range epochs {
		n := 0
		for b, err := range feeder.Epoch(context.Background(), epoch, 0) {
			d.check("Epoch", err)
			readOnHost := f.direct && b.Slab != nil
			if readOnHost && !bytes.Equal(b.Slab, pattern(size(n, f.steps), content(epoch, n))) {
				wrong = append(wrong, batch.Step{Epoch: epoch, Index: n})
			}
			mem := pinned.Mem{Addr: b.Addr, Bytes: b.Slab, Len: b.Bytes()}
			if f.slowCompute {
				d.compute(results[n], mem, busy) // waits for the duration busy before reading the batch
			} else {
				d.compute(results[n], mem, 0)
			}
			n++
			if n == len(results) {
				break
			}
		}
		if n != len(results) {
			d.Errorf("test case %+v: got %d batches in epoch %d, want %d", f, n, epoch, len(results))
		}
	}
	d.check("Feeder.Close", feeder.Close())
	d.check("Pool.Close", pool.Close())
	for epoch, results := range epochs {
		for k, result := range results {
			got, err := d.Read(result)
			d.check("Read", err)
			if !bytes.Equal(got, pattern(size(k, f.steps), content(epoch, k))) {
				wrong = append(wrong, batch.Step{Epoch: epoch, Index: k})
			}
		}
	}
	return wrong
}

// source yields batches as a loader does, and releases each when the body
// returns.
func (d *fixture) source(pool *pinned.Pool, f feederCase) pinned.Source {
	return func(ctx context.Context, epoch, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for k := skip; k < f.steps; k++ {
				n := size(k, f.steps)
				layout, err := batch.NewLayout([]batch.Field{{Name: "x", Type: batch.Uint8}}, n)
				d.check("NewLayout", err)
				b, err := batch.New(batch.Step{Epoch: epoch, Index: k, Samples: make([]int, n)}, layout, pool)
				d.check("batch.New", err)
				copy(b.Slab, pattern(n, content(epoch, k)))
				if f.slowCopies {
					d.check("Stall", d.Stall(busy))
				}
				more := yield(b, nil)
				b.Release()
				if !more {
					return
				}
			}
		}
	}
}

// size returns the size of a batch. The last one is shorter.
func size(index, steps int) int {
	if index == steps-1 {
		return 64 * 10
	}
	return 64 * 100
}

// content returns the seed of a batch's test pattern.
func content(epoch, index int) int { return 10*epoch + index + 1 }

// faulty is a device that ignores calls of one method.
type faulty struct {
	Device
	ignore string
}

// Free synchronizes first, because the ignored call may have left work running that uses m.
func (f faulty) Free(m pinned.Mem) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Device.Free(m)
}

func (f faulty) DelayCopies() error {
	if f.ignore == "DelayCopies" {
		return nil
	}
	return f.Device.DelayCopies()
}

func (f faulty) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	fence, err := f.Device.Copy(dst, src)
	return &faultyFence{Fence: fence, ignore: f.ignore, readable: dst.Bytes != nil}, err
}

// faultyFence is the fence of a faulty device.
type faultyFence struct {
	pinned.Fence
	ignore   string
	readable bool // the host can read the destination
	skipWait bool // the next Wait returns at once
}

func (f *faultyFence) DelayCompute() error {
	if f.ignore == "DelayCompute" {
		// If the host can read the memory, the Feeder also calls Wait before the loop body. That would
		// make up for the ignored call and hide the fault, so skip that Wait too.
		f.skipWait = f.readable
		return nil
	}
	return f.Fence.DelayCompute()
}

func (f *faultyFence) Wait(ctx context.Context) error {
	if f.ignore == "Wait" || f.skipWait {
		f.skipWait = false
		return nil
	}
	return f.Fence.Wait(ctx)
}
