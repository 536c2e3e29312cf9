package pinned

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"runtime/trace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// Source yields the batches of the epochs from first to end-1, without the
// first skip. If it fails, the error comes last. A batch is valid until the
// loop's body returns. loader.Loader.Epochs is a Source.
type Source func(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error]

// Feeder copies the batches of a Source to device memory while the program uses
// earlier ones. It has a few buffers in device memory, one for each batch.
//
// In go tool trace, the region "shardfeed.wait" is the time between the bodies of
// a loop. Within it, "shardfeed.copy" is the time in which the loop starts a copy
// or waits for one. The device's own time doesn't show.
type Feeder struct {
	source  Source
	dev     Device
	buffers []Mem // zero until the first use; nil after Close

	busy atomic.Bool // a loop or Close is running
	late error       // device errors after the end of a loop, for Close to return
	// patience limits the wait for a copy before the body: see complete.
	patience time.Duration

	mu    sync.Mutex
	stats FeederStats
}

// The names of the regions in a trace.
const (
	waitRegion = "shardfeed.wait"
	copyRegion = "shardfeed.copy"
)

var errBusy = errors.New("pinned: the feeder is in use; finish the current iteration first")

// FeederConfig configures a Feeder. The zero FeederConfig suits most programs.
type FeederConfig struct {
	// Depth is the number of batches in device memory. 0 means 2: one in use
	// and one being copied. With 1, copies and compute take turns.
	Depth int
}

// FeederStats describes all loops over a Feeder so far.
type FeederStats struct {
	Steps int           // number of batches that loops got
	Bytes int64         // size of these batches
	Wait  time.Duration // time that loops waited for a batch, or for the error that came instead
	Work  time.Duration // time spent in the bodies of loops
}

// NewFeeder returns a feeder that copies the batches of source to dev. The
// caller closes it before the device.
func NewFeeder(source Source, dev Device, cfg FeederConfig) *Feeder {
	if cfg.Depth <= 0 {
		cfg.Depth = 2
	}
	return &Feeder{source: source, dev: dev, buffers: make([]Mem, cfg.Depth), patience: 5 * time.Second}
}

// Stats returns the current statistics. It may be called at any time.
func (f *Feeder) Stats() FeederStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stats
}

// Close waits for the compute queued so far and frees the device memory. It
// also returns errors of the device that came after the end of a loop. It fails
// inside a loop. If it fails, it may be called again.
func (f *Feeder) Close() error {
	if !f.busy.CompareAndSwap(false, true) {
		return errBusy
	}
	defer f.busy.Store(false)
	late := f.late
	f.late = nil
	if err := f.settle(); err != nil {
		return errors.Join(late, fmt.Errorf("pinned: failed to close the feeder: %w", err))
	}
	return errors.Join(late, f.free())
}

// settle waits for the compute queued so far.
func (f *Feeder) settle() error {
	i := slices.IndexFunc(f.buffers, func(m Mem) bool { return m.Len > 0 })
	if i < 0 {
		return nil // nothing was copied yet
	}
	if err := f.dev.DelayCopies(); err != nil {
		return fmt.Errorf("failed to make the copy stream wait for the compute stream: %w", err)
	}
	// An empty copy ends when the compute does.
	fence, err := f.dev.Copy(f.buffers[i], nil)
	if err == nil {
		err = fence.Wait(context.Background())
	}
	if err != nil {
		return fmt.Errorf("failed to wait for the compute stream: %w", err)
	}
	return nil
}

// free frees the buffers. It keeps those that the device fails to free.
func (f *Feeder) free() error {
	var errs []error
	f.buffers = slices.DeleteFunc(f.buffers, func(m Mem) bool {
		if m.Len == 0 {
			return true
		}
		err := f.dev.Free(m)
		if err != nil {
			errs = append(errs, fmt.Errorf("pinned: failed to free a buffer of %d bytes: %w", m.Len, err))
		}
		return err == nil
	})
	return errors.Join(errs...)
}

// Epoch yields the batches of one epoch in device memory, without the first
// skip. It is [Feeder.Epochs] for a single epoch.
func (f *Feeder) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return f.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs yields the source's batches of the epochs from first to end-1 in
// device memory, without the first skip of epoch first. While the body uses a
// batch, the next one is copied. Compute that the body queues waits for its
// batch. If the host can read the batch, it is complete when the body begins;
// if earlier compute holds up its copy for 5 s, the body gets a copy on the heap.
//
// An error comes last, with a nil batch. An error of the source is returned as
// it is. If ctx is cancelled, the next item is an error with its cause.
//
// Only one loop at a time may use a Feeder. All copies have ended when the loop
// ends, also after a break or a panic.
func (f *Feeder) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		if !f.busy.CompareAndSwap(false, true) {
			yield(nil, errBusy)
			return
		}
		defer f.busy.Store(false)
		if len(f.buffers) == 0 {
			yield(nil, errors.New("pinned: the feeder is closed"))
			return
		}
		p := &iteration{Feeder: f, ctx: ctx, yield: yield, idle: time.Now()}
		p.beginWait()
		defer p.finish()
		if err := f.dev.DelayCopies(); err != nil { // in case the previous loop failed to
			p.fail(fmt.Errorf("pinned: epoch %d: failed to make the copy stream wait for the compute stream: %w", first, err))
			return
		}
		err := p.drain(ctx, first, skip, end)
		for !p.over && len(p.pending) > 0 {
			p.deliver(ctx)
		}
		if err != nil && !p.over {
			p.unheard = nil
			p.give(nil, err)
		}
	}
}

// iteration is a range loop over a Feeder.
type iteration struct {
	*Feeder
	yield   func(*batch.Batch, error) bool
	pending []pendingCopy // running copies, in order; at most one for each buffer
	next    int           // index of the next buffer to fill
	idle    time.Time     // when the loop began to wait
	inBody  bool          // the body is running, or has panicked
	over    bool          // the loop has ended or got its error
	unheard error         // device errors that the loop didn't get

	ctx     context.Context // has the task to which the regions belong
	waiting *trace.Region   // open unless the body is running
}

// pendingCopy is a batch that is being copied. The host's batch is retained until
// the copy has ended.
type pendingCopy struct {
	*batch.Batch
	host  *batch.Batch
	fence Fence
}

// drain copies all batches of the source, and passes all but the last few to
// the loop. It returns the first error of the source or of starting a copy.
func (p *iteration) drain(ctx context.Context, first, skip, end int) (err error) {
	defer func() {
		if p.inBody {
			return // let the panic of the body pass
		}
		if v := recover(); v != nil {
			err = fmt.Errorf("pinned: epoch %d: the batch source panicked: %v\n%s", first, v, debug.Stack())
			if p.over {
				p.unheard = errors.Join(p.unheard, err)
			}
		}
	}()
	for host, err := range p.source(ctx, first, skip, end) {
		if err != nil {
			return err
		}
		if err := p.start(host); err != nil {
			return err
		}
		if len(p.pending) == len(p.buffers) {
			p.deliver(ctx)
			if p.over {
				return nil
			}
		}
	}
	return nil
}

// start starts to copy a batch.
func (p *iteration) start(host *batch.Batch) error {
	defer trace.StartRegion(p.ctx, copyRegion).End()
	if err := p.grow(p.next, host.Bytes()); err != nil {
		return at(host.Step, "failed to allocate device memory", err)
	}
	mem := p.buffers[p.next].Slice(0, host.Bytes())
	fence, err := p.dev.Copy(mem, host.Slab)
	if err != nil {
		p.unheard = at(host.Step, "failed to copy the batch", err)
		return p.unheard
	}
	host.Retain()
	p.pending = append(p.pending, pendingCopy{&batch.Batch{Step: host.Step, Sources: host.Sources, Origins: host.Origins, Dropped: host.Dropped, Nulls: host.Nulls, Kinds: host.Kinds, Traits: host.Traits, Layout: host.Layout, Slab: mem.Bytes, Addr: mem.Addr}, host, fence})
	p.next = (p.next + 1) % len(p.buffers)
	return nil
}

// grow makes a buffer large enough for a batch. Ragged batches differ in size.
// Buffers have room to spare, because growing one waits for all compute.
func (f *Feeder) grow(buffer, bytes int) error {
	now := f.buffers[buffer]
	if now.Len >= max(1, bytes) {
		return nil
	}
	if now.Len > 0 {
		if err := f.settle(); err != nil {
			return err
		}
		if err := f.dev.Free(now); err != nil {
			return err
		}
		f.buffers[buffer] = Mem{}
		bytes += bytes / 8
	}
	m, err := f.dev.Alloc(max(1, bytes))
	if err == nil {
		f.buffers[buffer] = m
	}
	return err
}

// deliver runs the loop's body with the oldest batch.
func (p *iteration) deliver(ctx context.Context) {
	b := p.pending[0].Batch
	if ctx.Err() != nil {
		p.fail(at(b.Step, "failed to deliver the batch", context.Cause(ctx)))
		return
	}
	if err := p.pending[0].fence.DelayCompute(); err != nil {
		p.fail(at(b.Step, "failed to make the compute stream wait for the copy", err))
		return
	}
	if err := p.complete(ctx, p.pending[0]); err != nil {
		p.fail(err)
		return
	}
	if err := errors.Join(p.body(b), p.awaitCopy()); err != nil {
		p.fail(err)
	}
}

// complete waits for the copy of the oldest batch, if the host can read it.
//
// That copy follows the compute of earlier bodies, which may in turn wait for
// this body, for instance to take a result from a channel. Waiting would then
// never end. So after a long wait the body gets the same bytes on the heap, and
// so do later bodies if their copies are late.
func (p *iteration) complete(ctx context.Context, f pendingCopy) error {
	if f.Slab == nil {
		return nil
	}
	defer trace.StartRegion(p.ctx, copyRegion).End()
	wait, cancel := context.WithTimeout(ctx, p.patience)
	defer cancel()
	err := f.fence.Wait(wait)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return at(f.Step, "failed to deliver the batch", context.Cause(ctx))
	case wait.Err() != nil && errors.Is(err, context.DeadlineExceeded):
		p.patience = 0
		f.Slab, err = batch.Heap.Get(len(f.host.Slab))
		copy(f.Slab, f.host.Slab)
		return err
	}
	_ = p.awaitCopy() // its error is err
	return at(f.Step, "failed to copy the batch", err)
}

// body runs the loop's body. Then it delays copies until the compute that the
// body queued has ended, even if the body panicked.
func (p *iteration) body(b *batch.Batch) (err error) {
	begin := time.Now()
	defer func() {
		wait := begin.Sub(p.idle)
		p.idle = time.Now()
		p.mu.Lock()
		p.stats.Steps++
		p.stats.Bytes += int64(b.Bytes())
		p.stats.Wait += wait
		p.stats.Work += p.idle.Sub(begin)
		p.mu.Unlock()
		if err = p.dev.DelayCopies(); err != nil {
			err = at(b.Step, "failed to make the copy stream wait for the compute stream", err)
		}
		if p.inBody { // the body panicked, so nobody gets err
			p.unheard = errors.Join(p.unheard, err)
		}
	}()
	p.give(b, nil)
	return nil
}

// give calls the loop's body.
func (p *iteration) give(b *batch.Batch, err error) {
	if err != nil { // body records the wait for a batch
		p.mu.Lock()
		p.stats.Wait += time.Since(p.idle)
		p.mu.Unlock()
	}
	p.waiting.End()
	defer p.beginWait()
	p.inBody = true
	more := p.yield(b, err)
	p.inBody = false
	p.over = !more || err != nil
}

// beginWait begins the region that lasts until the next body, or the end of the loop.
func (p *iteration) beginWait() { p.waiting = trace.StartRegion(p.ctx, waitRegion) }

// fail passes an error to the loop, or to Close if the loop has ended.
func (p *iteration) fail(err error) {
	if p.over {
		p.unheard = errors.Join(p.unheard, err)
	} else {
		p.give(nil, err)
	}
}

// awaitCopy waits for the oldest copy and releases its host batch.
func (p *iteration) awaitCopy() error {
	defer trace.StartRegion(p.ctx, copyRegion).End()
	f := p.pending[0]
	p.pending = slices.Delete(p.pending, 0, 1)
	defer f.host.Release()
	// The copy still reads the batch, so wait even if ctx is cancelled.
	if err := f.fence.Wait(context.Background()); err != nil {
		return at(f.Step, "failed to copy the batch", err)
	}
	return nil
}

// finish waits for all copies.
func (p *iteration) finish() {
	defer p.waiting.End()
	for len(p.pending) > 0 {
		p.unheard = errors.Join(p.unheard, p.awaitCopy())
	}
	p.late = errors.Join(p.late, p.unheard)
}

// at adds the step and the operation to an error of the device.
func at(step batch.Step, what string, err error) error {
	return fmt.Errorf("pinned: epoch %d, step %d: %s: %w", step.Epoch, step.Index, what, err)
}
