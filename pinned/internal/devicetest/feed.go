package devicetest

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/pinned"
)

// A feederCase is a test case that runs a pinned.Feeder and verifies every batch on the device.
type feederCase struct {
	steps, depth int  // batches per epoch, and FeederConfig.Depth
	slowCopies   bool // stall the copy stream before each batch
	slowCompute  bool // stall the compute stream for each batch
	direct       bool // also read each batch from the host, if the memory is accessible
	readyEvery   int  // if not 0, the source reports that its next batch is ready only for one in this many batches
	pinnable     int  // if not 0, the device refuses to pin more than this many batches
}

// testFeeder checks that a Feeder copies batches to the device intact, with various prefetch depths and stream delays.
func testFeeder(fx *fixture) {
	for _, c := range []feederCase{
		{steps: 0}, {steps: 1}, {steps: 9},
		{steps: 9, depth: 1}, {steps: 9, depth: 5}, {steps: 3, depth: 5},
		{steps: 9, slowCopies: true}, {steps: 9, slowCompute: true},
		{steps: 5, depth: 3, slowCopies: true, slowCompute: true}, {steps: 5, depth: 1, slowCopies: true, slowCompute: true},
		{steps: 3, slowCopies: true, direct: true}, {steps: 4, slowCompute: true, direct: true},
		{steps: 9, readyEvery: 100, slowCopies: true}, {steps: 9, readyEvery: 2, slowCompute: true}, {steps: 9, depth: 5, readyEvery: 3},
		{steps: 9, pinnable: 1, slowCopies: true}, {steps: 9, depth: 5, pinnable: 3, slowCompute: true},
	} {
		if corrupted := fx.runFeeder(fx.Device, c); len(corrupted) > 0 {
			fx.Errorf("test case %+v: batches %v have incorrect data", c, corrupted)
		}
	}
}

// runFeeder copies two epochs of test batches to dev with a Feeder, breaking out of the first epoch halfway through. It
// snapshots each batch in device memory, verifies the snapshots at the end, and returns the steps whose data was
// corrupted.
func (fx *fixture) runFeeder(dev pinned.Device, c feederCase) (corrupted []batch.Step) {
	// Allocate the snapshots first, because allocating may synchronize the device.
	halfEpoch := (c.steps + 1) / 2
	snapshotsByEpoch := [][]pinned.Mem{fx.allocSnapshots(c, halfEpoch), fx.allocSnapshots(c, c.steps)}

	if c.pinnable > 0 {
		dev = &scarceDevice{Device: dev, allocationsLeft: c.pinnable}
	}
	pool := pinned.NewPool(dev, pinned.PoolConfig{Poison: true})
	feeder := pinned.NewFeeder(fx.newSource(pool, c), dev, pinned.FeederConfig{Depth: c.depth})
	for epoch, snapshots := range snapshotsByEpoch {
		corrupted = append(corrupted, fx.feedEpoch(feeder, c, epoch, snapshots)...)
	}
	fx.check("Feeder.Close", feeder.Close())
	fx.check("Pool.Close", pool.Close())

	for epoch, snapshots := range snapshotsByEpoch {
		for index, snapshot := range snapshots {
			got, err := fx.Read(snapshot)
			fx.check("Read", err)
			if !bytes.Equal(got, c.batchData(epoch, index)) {
				corrupted = append(corrupted, batch.Step{Epoch: epoch, Index: index})
			}
		}
	}
	return corrupted
}

// scarceDevice is a device on which only the first calls of AllocHost succeed.
type scarceDevice struct {
	pinned.Device
	allocationsLeft int
}

func (d *scarceDevice) AllocHost(n int) ([]byte, error) {
	if d.allocationsLeft == 0 {
		return nil, errors.New("the test suite simulates a shortage of pinned memory")
	}
	d.allocationsLeft--
	return d.Device.AllocHost(n)
}

// allocSnapshots allocates one device buffer for each of the first n batches of test case c, to hold a copy of the
// batch for later verification.
func (fx *fixture) allocSnapshots(c feederCase, n int) []pinned.Mem {
	snapshots := make([]pinned.Mem, n)
	for index := range snapshots {
		snapshots[index] = fx.alloc(c.batchSize(index))
	}
	return snapshots
}

// feedEpoch reads len(snapshots) batches from feeder and copies batch i to snapshots[i] on the compute stream. If
// c.direct is set, it also verifies the batches that the CPU can read, and returns the steps whose data was
// corrupted.
func (fx *fixture) feedEpoch(feeder *pinned.Feeder, c feederCase, epoch int, snapshots []pinned.Mem) (corrupted []batch.Step) {
	var computeDelay time.Duration
	if c.slowCompute {
		computeDelay = stallTime
	}
	index := 0
	for b, err := range feeder.Epoch(context.Background(), epoch, 0) {
		fx.check("Epoch", err)
		direct := c.direct && b.Slab != nil
		if direct && !bytes.Equal(b.Slab, c.batchData(epoch, index)) {
			corrupted = append(corrupted, batch.Step{Epoch: epoch, Index: index})
		}
		fx.compute(snapshots[index], pinned.Mem{Addr: b.Addr, Bytes: b.Slab, Len: b.Bytes()}, computeDelay)
		index++
		if index == len(snapshots) {
			break
		}
	}
	if index != len(snapshots) {
		fx.Errorf("test case %+v: got %d batches in epoch %d, want %d", c, index, epoch, len(snapshots))
	}
	return corrupted
}

// newSource returns a fake data loader that yields the batches of test case c. Each batch is allocated from pool and
// released as soon as yield returns.
func (fx *fixture) newSource(pool *pinned.Pool, c feederCase) pinned.Source {
	return func(ctx context.Context, epoch, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			lookahead := traits.NewLookahead(2)
			for index := skip; index < c.steps; index++ {
				rows := c.batchSize(index) // each row is one byte
				layout, err := batch.NewLayout([]batch.Field{{Name: "x", Type: batch.Uint8}}, rows)
				fx.check("NewLayout", err)
				b, err := batch.New(batch.Step{Epoch: epoch, Index: index, Samples: make([]int, rows)}, layout, pool)
				fx.check("batch.New", err)
				copy(b.Slab, c.batchData(epoch, index))
				if c.slowCopies {
					fx.check("Stall", fx.Stall(stallTime))
				}
				if c.readyEvery > 0 {
					traits.SetLookahead(b, lookahead)
					lookahead.MarkDelivered(index)
					if (index+1)%c.readyEvery == 0 {
						lookahead.MarkFetched(index + 1)
					}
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

// batchSize returns the size in bytes of the test batch with the given index. The last batch of an epoch is smaller
// than the others.
func (c feederCase) batchSize(index int) int {
	if index == c.steps-1 {
		return 64 * 10
	}
	return 64 * 100
}

// batchData returns the expected contents of the test batch with the given epoch and index.
func (c feederCase) batchData(epoch, index int) []byte {
	seed := 10*epoch + index + 1
	return pattern(c.batchSize(index), seed)
}
