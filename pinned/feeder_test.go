package pinned_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned"
)

// batchSizeAt returns the number of rows in the batch at the given step index. The last batch of an epoch is partial.
func batchSizeAt(index, steps int) int {
	if index == steps-1 {
		return 3
	}
	return 8
}

// newTestSource returns a Source that yields the given number of batches, and releases each one after use, as a
// Loader does. Every row of column "x" contains 16 copies of the sample index.
func newTestSource(alloc batch.Allocator, steps int) pinned.Source {
	return func(ctx context.Context, epoch, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for k := skip; k < steps; k++ {
				b, err := makeBatch(alloc, epoch, k, batchSizeAt(k, steps))
				if err != nil {
					yield(nil, err)
					return
				}
				if !yieldAndRelease(b, yield) {
					return
				}
			}
		}
	}
}

// yieldAndRelease yields b and then releases it, even if yield panics.
func yieldAndRelease(b *batch.Batch, yield func(*batch.Batch, error) bool) bool {
	defer b.Release()
	return yield(b, nil)
}

func makeBatch(alloc batch.Allocator, epoch, index, rows int) (*batch.Batch, error) {
	layout, err := batch.NewLayout([]batch.Field{{Name: "x", Type: batch.Uint64, Shape: []int{16}}}, rows)
	if err != nil {
		return nil, err
	}
	step := batch.Step{Epoch: epoch, Index: index}
	for r := range rows {
		step.Samples = append(step.Samples, 1000*epoch+8*index+r)
	}
	b, err := batch.New(step, layout, alloc)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(b.Slab); i += 8 {
		binary.NativeEndian.PutUint64(b.Slab[i:], uint64(step.Samples[i/128]))
	}
	return b, nil
}

// checkBatch checks that b still contains the values that makeBatch wrote. It may be called from the compute stream.
func checkBatch(t testing.TB, b *batch.Batch) {
	x := batch.View[uint64](b.Column("x"))
	if len(x) != 16*len(b.Samples) || b.Bytes() != 8*len(x) {
		t.Errorf("step %d: %d values for %d samples", b.Index, len(x), len(b.Samples))
		return
	}
	for i, v := range x {
		if v != uint64(b.Samples[i/16]) {
			t.Errorf("epoch %d, step %d: value %d is %d, want %d", b.Epoch, b.Index, i, v, b.Samples[i/16])
			return
		}
	}
}

// feederFixture bundles a Feeder with the Host and Pool that it uses.
type feederFixture struct {
	host   *pinned.Host
	pool   *pinned.Pool
	feeder *pinned.Feeder
}

func newFeederFixture(t testing.TB, steps, depth int, wrap func(pinned.Source) pinned.Source) *feederFixture {
	t.Helper()
	r := &feederFixture{host: pinned.NewHost()}
	r.pool = pinned.NewPool(r.host, pinned.PoolConfig{Poison: true})
	src := newTestSource(r.pool, steps)
	if wrap != nil {
		src = wrap(src)
	}
	r.feeder = pinned.NewFeeder(src, r.host, pinned.FeederConfig{Depth: depth})
	return r
}

func (r *feederFixture) Close() error {
	return errors.Join(r.feeder.Close(), r.pool.Close(), r.host.Close())
}

func TestFeederYieldsAllBatchesInOrder(t *testing.T) {
	for _, depth := range []int{0, 1, 2, 3, 8} {
		synctest.Test(t, func(t *testing.T) {
			const steps = 6
			r := newFeederFixture(t, steps, depth, nil)
			for epoch := range 3 {
				next := 0
				for b, err := range r.feeder.Epoch(t.Context(), epoch, 0) {
					if err != nil {
						t.Fatal(err)
					}
					if b.Epoch != epoch || b.Index != next || b.Layout.Rows() != batchSizeAt(next, steps) {
						t.Errorf("epoch %d, step %d of %d rows, want epoch %d, step %d", b.Epoch, b.Index, b.Layout.Rows(), epoch, next)
					}
					next++
					r.host.Queue(func() {
						time.Sleep(time.Second) // compute is slow
						checkBatch(t, b)
					})
				}
				if next != steps {
					t.Errorf("depth %d: %d batches, want %d", depth, next, steps)
				}
				if s := r.pool.Stats(); s.InUse != 0 {
					t.Errorf("depth %d: %d host batches were not released", depth, s.InUse)
				}
			}
			if err := r.host.Sync(); err != nil {
				t.Error(err)
			}
			closeAll(t, r, r.feeder)
		})
	}
}

func TestFeederStartsAtGivenStep(t *testing.T) {
	r := newFeederFixture(t, 5, 2, nil)
	defer closeAll(t, r)
	stagetest.Seek(t, func(epoch, skip int) iter.Seq[string] {
		return func(yield func(string) bool) {
			for b, err := range r.feeder.Epoch(t.Context(), epoch, skip) {
				var s string
				r.host.Run(func() { s = fmt.Sprint(b.Step, batch.View[uint64](b.Column("x")), err) })
				if !yield(s) {
					return
				}
			}
		}
	}, 0, 1)
}

func TestFeederShutsDownCleanly(t *testing.T) {
	for _, depth := range []int{1, 2, 4} {
		t.Run(fmt.Sprint("depth ", depth), func(t *testing.T) {
			stagetest.Endings(t, 6, func(t *testing.T, fail func(int) error) stagetest.Stage[*batch.Batch] {
				r := newFeederFixture(t, 6, depth, func(src pinned.Source) pinned.Source { return injectFailures(src, fail) })
				return stagetest.Stage[*batch.Batch]{Epoch: epochWithSlowDevice(r), Close: r.Close, Left: r.host.InUse}
			})
		})
	}
}

// injectFailures wraps src so that fail is called before each batch. If fail returns an error, the source yields that
// error and stops.
func injectFailures(src pinned.Source, fail func(int) error) pinned.Source {
	return func(ctx context.Context, epoch, skip, end int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			item := skip
			if err := fail(item); err != nil {
				yield(nil, err)
				return
			}
			for b, err := range src(ctx, epoch, skip, end) {
				if !yield(b, err) {
					return
				}
				item++
				if err := fail(item); err != nil {
					yield(nil, err)
					return
				}
			}
		}
	}
}

// epochWithSlowDevice wraps the fixture's Feeder.Epoch method to add delays to the device's copy and compute streams.
func epochWithSlowDevice(r *feederFixture) func(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return func(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			r.host.QueueCopy(func() { time.Sleep(time.Second) })
			for b, err := range r.feeder.Epoch(ctx, epoch, skip) {
				r.host.Queue(func() { time.Sleep(time.Second) })
				if !yield(b, err) {
					return
				}
			}
		}
	}
}

// A Feeder issues GPU calls in the expected order, however the loop ends, and never blocks on a batch's copy before
// yielding that batch. The package comment explains why the order matters.
func TestFeederDeviceCallOrder(t *testing.T) {
	for _, c := range []struct{ name, want string }{
		{"end", `
			delay copies
			copy 0
			copy 1
			delay compute 0, body 0, delay copies, wait 0, release 0
			copy 2
			delay compute 1, body 1, delay copies, wait 1, release 1
			copy 3
			delay compute 2, body 2, delay copies, wait 2, release 2
			delay compute 3, body 3, delay copies, wait 3, release 3`},
		{"break", `
			delay copies
			copy 0
			copy 1
			delay compute 0, body 0, delay copies, wait 0, release 0
			copy 2
			delay compute 1, body 1, delay copies, wait 1, release 1
			wait 2, release 2`},
		{"panic", `
			delay copies
			copy 0
			copy 1
			delay compute 0, body 0, delay copies, wait 0, release 0
			copy 2
			delay compute 1, body 1, delay copies
			wait 1, release 1
			wait 2, release 2`},
		{"cancel", `
			delay copies
			copy 0
			copy 1
			delay compute 0, body 0, delay copies, wait 0, release 0
			copy 2
			delay compute 1, body 1, delay copies, wait 1, release 1
			copy 3
			error
			wait 2, release 2
			wait 3, release 3`},
		{"error", `
			delay copies
			copy 0
			copy 1
			delay compute 0, body 0, delay copies, wait 0, release 0
			copy 2
			delay compute 1, body 1, delay copies, wait 1, release 1
			delay compute 2, body 2, delay copies, wait 2, release 2
			error`},
	} {
		t.Run(c.name, func(t *testing.T) {
			tr := &tracingDevice{Host: pinned.NewHost()}
			src := newTestSource(tr, 4)
			if c.name == "error" {
				src = injectFailures(src, func(item int) error {
					if item == 3 {
						return stagetest.ErrInjected
					}
					return nil
				})
			}
			f := pinned.NewFeeder(src, tr, pinned.FeederConfig{})
			runEpoch(t, f, c.name, tr.logf)
			got := strings.Join(tr.log, " ")
			want := strings.Join(strings.Fields(strings.ReplaceAll(c.want, ",", "")), " ")
			if got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			closeAll(t, f, tr)
		})
	}
}

// runEpoch iterates over epoch 0, logs every step and error, and returns the last error. If exitMode is "break",
// "panic" or "cancel", it interrupts the loop in that way at step 1.
func runEpoch(t *testing.T, f *pinned.Feeder, exitMode string, log func(string, ...any)) (last error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer func() {
		if p := recover(); p != nil && p != "the body's panic" {
			panic(p)
		}
	}()
	for b, err := range f.Epoch(ctx, 0, 0) {
		if err != nil {
			log("error")
			last = err
			continue
		}
		log("body %d", b.Index)
		if b.Index == 1 {
			switch exitMode {
			case "break":
				return last
			case "panic":
				panic("the body's panic")
			case "cancel":
				cancel()
			}
		}
	}
	return last
}

// tracingDevice is a Host that logs copy and synchronization calls. It also serves as the batch allocator, so that it
// can log releases. It derives the step from a batch's first sample. As on a GPU, the host cannot read its memory.
type tracingDevice struct {
	*pinned.Host
	log []string
	mem []pinned.Mem // indexed by Addr-1
}

func (tr *tracingDevice) Alloc(n int) (pinned.Mem, error) {
	m, err := tr.Host.Alloc(n)
	tr.mem = append(tr.mem, m)
	return pinned.Mem{Addr: uintptr(len(tr.mem)), Len: n}, err
}

func (tr *tracingDevice) Free(m pinned.Mem) error { return tr.Host.Free(tr.mem[m.Addr-1]) }

func (tr *tracingDevice) logf(format string, args ...any) {
	tr.log = append(tr.log, fmt.Sprintf(format, args...))
}

func (tr *tracingDevice) DelayCopies() error { tr.logf("delay copies"); return tr.Host.DelayCopies() }

func (tr *tracingDevice) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	f, err := tr.Host.Copy(tr.mem[dst.Addr-1], src)
	if len(src) == 0 {
		return f, err // Close issues an empty copy
	}
	step := int(binary.NativeEndian.Uint64(src)) / 8
	tr.logf("copy %d", step)
	return tracedFence{f, tr, step}, err
}

func (tr *tracingDevice) Get(n int) ([]byte, error) { return make([]byte, n), nil }

func (tr *tracingDevice) Put(b []byte) { tr.logf("release %d", binary.NativeEndian.Uint64(b)/8) }

type tracedFence struct {
	pinned.Fence
	tr   *tracingDevice
	step int
}

func (f tracedFence) DelayCompute() error {
	f.tr.logf("delay compute %d", f.step)
	return f.Fence.DelayCompute()
}

func (f tracedFence) Wait(ctx context.Context) error {
	f.tr.logf("wait %d", f.step)
	return f.Fence.Wait(ctx)
}

// The test makes each device call fail in turn, in loops that finish, break or panic. The error must identify the
// step, no memory may leak, and the Feeder must remain usable.
func TestFeederRecoversFromDeviceErrors(t *testing.T) {
	for _, method := range []string{"AllocHost", "FreeHost", "Alloc", "Free", "Copy", "DelayCopies", "DelayCompute", "Wait"} {
		for _, how := range []string{"end", "break", "panic"} {
			t.Run(method+"/"+how, func(t *testing.T) {
				for k := 1; ; k++ {
					reached := false
					synctest.Test(t, func(t *testing.T) { reached = checkDeviceFailure(t, method, how, k) })
					if t.Failed() {
						t.Fatalf("call %d", k)
					}
					if !reached {
						if k == 1 {
							t.Fatal("the feeder never calls the method")
						}
						break
					}
				}
			})
		}
	}
}

// checkDeviceFailure makes the k-th call to a device method fail, and checks that the Feeder reports the error and
// recovers. It returns false if the method was called fewer than k times.
func checkDeviceFailure(t *testing.T, method, exitMode string, k int) (reached bool) {
	dev := &faultyDevice{Host: pinned.NewHost(), method: method, callsUntilFailure: k}
	pool := pinned.NewPool(dev, pinned.PoolConfig{Poison: true})
	errs := []error{}
	f := pinned.NewFeeder(newTestSource(pool, 4), dev, pinned.FeederConfig{})
	dev.QueueCopy(func() { time.Sleep(time.Second) })
	err := runEpoch(t, f, exitMode, func(string, ...any) {
		dev.Queue(func() { time.Sleep(time.Second) })
	})
	place := "pinned: epoch 0, step "
	if method == "DelayCopies" && k == 1 {
		place = "pinned: epoch 0: failed to synchronize data transfers with computation on the device: "
	}
	if err != nil && !strings.HasPrefix(err.Error(), place) {
		t.Errorf("the error is %q, want it to begin with %q", err, place)
	}
	// The next epoch and a second Close succeed.
	n, last := 0, error(nil)
	for b, err := range f.Epoch(t.Context(), 1, 0) {
		if last = err; err == nil {
			n++
			dev.Queue(func() { checkBatch(t, b) })
		}
	}
	if last == nil && n != 4 {
		t.Errorf("%d batches of the next epoch", n)
	}
	errs = append(errs, err, last, f.Close(), f.Close())
	errs = append(errs, pool.Close(), pool.Close())
	injected := 0
	for _, err := range errs {
		if errors.Is(err, stagetest.ErrInjected) {
			injected++
		} else if err != nil {
			t.Errorf("another error than the injected one: %v", err)
		}
	}
	reached = dev.callsUntilFailure <= 0
	mustBeReported := reached && method != "AllocHost" // the pool falls back to ordinary memory
	if mustBeReported != (injected > 0) {
		t.Errorf("call %d of %s failed: %v, but %d errors say so: %v", k, method, reached, injected, errs)
	}
	if left := dev.InUse(); left != "" {
		t.Errorf("left behind: %s", left)
	}
	closeAll(t, dev)
	return reached
}

// faultyDevice is a Host that fails one selected call to a method. A failing Wait still waits before it returns the
// error; other failing calls have no effect.
type faultyDevice struct {
	*pinned.Host
	method            string
	callsUntilFailure int
}

func (d *faultyDevice) maybeFail(method string) error {
	if method == d.method {
		if d.callsUntilFailure--; d.callsUntilFailure == 0 {
			return stagetest.ErrInjected
		}
	}
	return nil
}

func (d *faultyDevice) AllocHost(n int) ([]byte, error) {
	if err := d.maybeFail("AllocHost"); err != nil {
		return nil, err
	}
	return d.Host.AllocHost(n)
}

func (d *faultyDevice) FreeHost(b []byte) error {
	if err := d.maybeFail("FreeHost"); err != nil {
		return err
	}
	return d.Host.FreeHost(b)
}

func (d *faultyDevice) Alloc(n int) (pinned.Mem, error) {
	if err := d.maybeFail("Alloc"); err != nil {
		return pinned.Mem{}, err
	}
	return d.Host.Alloc(n)
}

func (d *faultyDevice) Free(m pinned.Mem) error {
	if err := d.maybeFail("Free"); err != nil {
		return err
	}
	return d.Host.Free(m)
}

func (d *faultyDevice) DelayCopies() error {
	if err := d.maybeFail("DelayCopies"); err != nil {
		return err
	}
	return d.Host.DelayCopies()
}

func (d *faultyDevice) Copy(dst pinned.Mem, src []byte) (pinned.Fence, error) {
	if err := d.maybeFail("Copy"); err != nil {
		return nil, err
	}
	f, err := d.Host.Copy(dst, src)
	return faultyFence{f, d}, err
}

type faultyFence struct {
	pinned.Fence
	dev *faultyDevice
}

func (f faultyFence) DelayCompute() error {
	if err := f.dev.maybeFail("DelayCompute"); err != nil {
		return err
	}
	return f.Fence.DelayCompute()
}

func (f faultyFence) Wait(ctx context.Context) error {
	return errors.Join(f.Fence.Wait(ctx), f.dev.maybeFail("Wait"))
}

// A Feeder enlarges its device buffers for larger batches without corrupting data that slow copies or compute work
// are still using.
func TestFeederGrowsDeviceBuffers(t *testing.T) {
	for _, depth := range []int{1, 2, 3} {
		synctest.Test(t, func(t *testing.T) {
			h := pinned.NewHost()
			const steps = 20
			src := func(_ context.Context, epoch, skip, _ int) iter.Seq2[*batch.Batch, error] {
				return func(yield func(*batch.Batch, error) bool) {
					for k := skip; k < steps; k++ {
						b, err := makeBatch(nil, epoch, k, 1+7*k%13+k)
						if err != nil || !yieldAndRelease(b, yield) {
							return
						}
					}
				}
			}
			f := pinned.NewFeeder(src, h, pinned.FeederConfig{Depth: depth})
			n := 0
			for b, err := range f.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				h.QueueCopy(func() { time.Sleep(time.Second) })
				h.Queue(func() { time.Sleep(time.Second); checkBatch(t, b) })
				n++
			}
			if n != steps {
				t.Errorf("%d batches, want %d", n, steps)
			}
			closeAll(t, f, h)
		})
	}
}

// A Feeder returns an error for overlapping iterations, for Close during an iteration, and for an iteration after
// Close.
func TestFeederMisuse(t *testing.T) {
	r := newFeederFixture(t, 4, 0, nil)
	only := func(seq iter.Seq2[*batch.Batch, error]) error {
		t.Helper()
		var all []error
		for b, err := range seq {
			if b != nil {
				t.Errorf("a batch: step %d", b.Index)
			}
			all = append(all, err)
		}
		if len(all) != 1 {
			t.Fatalf("%d items, want one error", len(all))
		}
		return all[0]
	}
	n := 0
	for _, err := range r.feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		if err := only(r.feeder.Epoch(t.Context(), 1, 0)); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("two loops at once: %v", err)
		}
		if err := r.feeder.Close(); err == nil || !strings.Contains(err.Error(), "in use") {
			t.Errorf("Close inside a loop: %v", err)
		}
		n++
	}
	if n != 4 {
		t.Errorf("%d batches, want 4", n)
	}
	closeAll(t, r, r.feeder, r.feeder)
	if err := only(r.feeder.Epoch(t.Context(), 0, 0)); err == nil || !strings.Contains(err.Error(), "closed") {
		t.Errorf("a loop after Close: %v", err)
	}
}

// If the source panics during cleanup after the caller breaks out of the loop, Close returns the panic as an error.
func TestFeederSourcePanicsAfterBreak(t *testing.T) {
	r := newFeederFixture(t, 4, 0, func(src pinned.Source) pinned.Source {
		return func(ctx context.Context, epoch, skip, end int) iter.Seq2[*batch.Batch, error] {
			return func(yield func(*batch.Batch, error) bool) {
				defer panic("while cleaning up")
				src(ctx, epoch, skip, end)(yield)
			}
		}
	})
	for range r.feeder.Epoch(t.Context(), 0, 0) {
		break
	}
	if err := r.Close(); err == nil || !strings.Contains(err.Error(), "while cleaning up") {
		t.Errorf("Close: %v", err)
	}
	closeAll(t, r)
}

// If the loop body panics while handling a yielded error, the panic reaches the caller unchanged.
func TestFeederBodyPanicsOnError(t *testing.T) {
	r := newFeederFixture(t, 4, 0, func(src pinned.Source) pinned.Source {
		return injectFailures(src, func(item int) error {
			if item == 2 {
				return stagetest.ErrInjected
			}
			return nil
		})
	})
	defer closeAll(t, r)
	defer func() {
		if p := recover(); p != error(stagetest.ErrInjected) {
			t.Errorf("the loop panics with %v", p)
		}
	}()
	for _, err := range r.feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			panic(err)
		}
	}
}

func TestFeederStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFeederFixture(t, 4, 2, func(src pinned.Source) pinned.Source {
			return injectFailures(src, func(int) error { time.Sleep(time.Second); return nil })
		})
		for b := range r.feeder.Epoch(t.Context(), 0, 0) {
			r.host.Run(func() { time.Sleep(3 * time.Second) })
			if b.Index == 2 {
				break
			}
		}
		// The loop waits for two batches before step 0, and for one before later steps.
		want := pinned.FeederStats{Steps: 3, Bytes: 3 * 1024, Wait: 4 * time.Second, Work: 9 * time.Second}
		if got := r.feeder.Stats(); got != want {
			t.Errorf("Stats = %+v, want %+v", got, want)
		}
		closeAll(t, r)
	})
}
