package loader_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/loader"
)

// fakeBatch is a test batch that panics if it is released twice.
type fakeBatch struct {
	batch.Step
	fetcher  *fakeFetcher
	released atomic.Bool
}

func (i *fakeBatch) Bytes() int { return 8 * len(i.Samples) }

func (i *fakeBatch) Release() {
	if i.released.Swap(true) {
		panic(fmt.Sprintf("step %d is released twice", i.Index))
	}
	i.fetcher.live.Add(-1)
}

// fakeFetcher creates fake batches, and counts each batch as live from the start of its fetch until its release.
// Every fetch calls the optional onFetch hook, which may sleep, fail or panic.
type fakeFetcher struct {
	onFetch       func(ctx context.Context, step batch.Step) error
	live, started atomic.Int64
	peakLive      atomic.Int64
	peakRunning   atomic.Int64
	running       atomic.Int64
}

func (m *fakeFetcher) fetch(ctx context.Context, step batch.Step) (*fakeBatch, error) {
	m.started.Add(1)
	updateMax(&m.peakLive, m.live.Add(1))
	updateMax(&m.peakRunning, m.running.Add(1))
	defer m.running.Add(-1)
	made := false
	defer func() {
		if !made {
			m.live.Add(-1)
		}
	}()
	if m.onFetch != nil {
		if err := m.onFetch(ctx, step); err != nil {
			return nil, err
		}
	}
	made = true
	return &fakeBatch{Step: step, fetcher: m}, nil
}

func updateMax(peak *atomic.Int64, n int64) {
	for {
		if old := peak.Load(); n <= old || peak.CompareAndSwap(old, n) {
			return
		}
	}
}

// describeLeaks describes the batches that have not been released, or returns "" if there are none.
func (m *fakeFetcher) describeLeaks() string {
	if n := m.live.Load(); n != 0 {
		return fmt.Sprintf("%d batches", n)
	}
	return ""
}

// planFunc adapts a function to the loader.Plan interface.
type planFunc func(epoch, skip int) iter.Seq[batch.Step]

func (p planFunc) Epoch(epoch, skip int) iter.Seq[batch.Step] { return p(epoch, skip) }

// planWithSteps returns a plan with n single-sample steps per epoch.
func planWithSteps(n int) planFunc {
	return func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for i := skip; i < n && yield(batch.Step{Epoch: epoch, Index: i, Samples: []int{10*epoch + i}}); i++ {
			}
		}
	}
}

// drain consumes seq, and returns the step indices of its batches and the final error, if any.
func drain(t *testing.T, seq iter.Seq2[*fakeBatch, error]) (indices []int, last error) {
	t.Helper()
	for b, err := range seq {
		if last != nil {
			t.Errorf("the loop got another item after the error %v", last)
		}
		if last = err; err != nil {
			if b != nil {
				t.Errorf("the loop got a batch with the error %v", err)
			}
			continue
		}
		if b.released.Load() {
			t.Errorf("step %d was released before the body ran", b.Index)
		}
		indices = append(indices, b.Index)
	}
	return indices, last
}

func intRange(n int) (all []int) {
	for i := range n {
		all = append(all, i)
	}
	return all
}

func TestLoaderShutsDownCleanly(t *testing.T) {
	for _, cfg := range []loader.Config{{}, {Workers: 1}, {Workers: 3, Prefetch: 2}, {Workers: 2, Prefetch: 9}, {Workers: 2, Prefetch: -1}} {
		t.Run(fmt.Sprintf("%+v", cfg), func(t *testing.T) {
			stagetest.Endings(t, 6, func(t *testing.T, fail func(int) error) stagetest.Stage[*fakeBatch] {
				m := &fakeFetcher{onFetch: func(_ context.Context, step batch.Step) error { return fail(step.Index) }}
				return stagetest.Stage[*fakeBatch]{Epoch: loader.New(planWithSteps(6), m.fetch, cfg).Epoch, Left: m.describeLeaks}
			})
		})
	}
}

// The loader shuts down without leaking batches or goroutines when the failure comes from the plan's iterator rather
// than from a fetch.
func TestLoaderShutsDownCleanlyWhenPlanFails(t *testing.T) {
	stagetest.Endings(t, 6, func(t *testing.T, fail func(int) error) stagetest.Stage[*fakeBatch] {
		m := &fakeFetcher{}
		plan := func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for step := range planWithSteps(6)(epoch, skip) {
					if err := fail(step.Index); err != nil {
						panic(err)
					}
					if !yield(step) {
						return
					}
				}
			}
		}
		return stagetest.Stage[*fakeBatch]{Epoch: loader.New(planFunc(plan), m.fetch, loader.Config{Workers: 2, Prefetch: 3}).Epoch, Left: m.describeLeaks}
	})
}

func TestEpochStartsAtGivenStep(t *testing.T) {
	m := &fakeFetcher{}
	plan := batch.Plan{
		Samples: func(epoch, skip int) iter.Seq[int] {
			return func(yield func(int) bool) {
				for k := skip; k < 11 && yield(100*epoch+k); k++ {
				}
			}
		},
		Size: 2,
	}
	l := loader.New(plan, m.fetch, loader.Config{})
	stagetest.Seek(t, func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for b, err := range l.Epoch(t.Context(), epoch, skip) {
				if err != nil {
					t.Fatal(err)
				}
				if !yield(b.Step) {
					return
				}
			}
		}
	}, 0, 1, 2)
}

// Batches are yielded in order even if fetches finish out of order. The number of concurrent fetches reaches the
// limit set by Workers and Prefetch.
func TestBatchesAreYieldedInOrder(t *testing.T) {
	for _, workers := range []int{1, 2, 3, 8, 33} {
		for _, prefetch := range []int{-1, 1, 2, 7, 64} {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeFetcher{onFetch: func(context.Context, batch.Step) error {
					time.Sleep(rand.N(time.Second))
					return nil
				}}
				l := loader.New(planWithSteps(100), m.fetch, loader.Config{Workers: workers, Prefetch: prefetch})
				got, err := drain(t, l.Epoch(t.Context(), 0, 0))
				if err != nil || !reflect.DeepEqual(got, intRange(100)) {
					t.Errorf("workers %d, prefetch %d: steps %v, error %v", workers, prefetch, got, err)
				}
				if most, want := m.peakRunning.Load(), int64(min(workers, max(prefetch, 0)+1)); most != want {
					t.Errorf("workers %d, prefetch %d: %d fetches at once, want %d", workers, prefetch, most, want)
				}
			})
		}
	}
}

// While the loop body processes a batch, exactly Prefetch further batches are ready or being fetched, except near the
// end of the epoch.
func TestPrefetchBoundsLiveBatches(t *testing.T) {
	const n = 20
	for _, tt := range []struct{ workers, prefetch, ahead int }{
		{1, -1, 0}, {4, -1, 0}, {1, 1, 1}, {4, 1, 1}, {1, 5, 5}, {2, 5, 5}, {9, 5, 5},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &fakeFetcher{}
			l := loader.New(planWithSteps(n), m.fetch, loader.Config{Workers: tt.workers, Prefetch: tt.prefetch})
			for b, err := range l.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				synctest.Wait() // until all goroutines are blocked
				if exist, want := int(m.live.Load()), 1+min(tt.ahead, n-1-b.Index); exist != want {
					t.Errorf("%+v: %d batches exist at step %d, want %d", tt, exist, b.Index, want)
				}
			}
			if most := int(m.peakLive.Load()); most != tt.ahead+1 {
				t.Errorf("%+v: %d batches existed at once, want %d", tt, most, tt.ahead+1)
			}
		})
	}
}

// The consumer receives the first batch promptly, even if the workers keep all cores busy.
func TestBusyWorkersDoNotStarveConsumer(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var fetchCounts []int64
	for range 9 { // the operating system may delay the consumer in a few of the trials
		m := &fakeFetcher{onFetch: func(context.Context, batch.Step) error {
			for start := time.Now(); time.Since(start) < 200*time.Microsecond; {
			}
			return nil
		}}
		for _, err := range loader.New(planWithSteps(100), m.fetch, loader.Config{Workers: 1, Prefetch: 20}).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			fetchCounts = append(fetchCounts, m.started.Load())
			break
		}
	}
	slices.Sort(fetchCounts)
	if median := fetchCounts[len(fetchCounts)/2]; median > 5 {
		t.Errorf("the loop got the first batch after %v fetches, want a median of at most 5", fetchCounts)
	}
}

func TestDefaultWorkersAreTheRanksShare(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, c := range []struct{ maxProcs, localRanks, want int }{
		{64, 0, 64}, {64, 1, 64}, {64, 8, 8}, {64, 32, 4}, {8, 8, 4}, {2, 8, 2},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			runtime.GOMAXPROCS(c.maxProcs)
			t.Setenv("GOMAXPROCS", fmt.Sprint(c.maxProcs))
			if c.localRanks > 0 {
				t.Setenv("RANK", "0")
				t.Setenv("LOCAL_RANK", "0")
				t.Setenv("WORLD_SIZE", "64")
				t.Setenv("LOCAL_WORLD_SIZE", fmt.Sprint(c.localRanks))
			}
			if got := loader.New(planWithSteps(1), new(fakeFetcher).fetch, loader.Config{}).Config().Workers; got != c.want {
				t.Errorf("got %d workers, want %d", got, c.want)
			}
		})
	}
}

// The default prefetch depth is twice the number of workers. It grows if the consumer has to wait even though fetches
// are fast.
func TestDefaultPrefetch(t *testing.T) {
	const workers, waits = 3, 100
	for fetching, ahead := range map[time.Duration]int{0: 16 * workers, time.Millisecond: 2 * workers} {
		synctest.Test(t, func(t *testing.T) {
			m := &fakeFetcher{onFetch: func(context.Context, batch.Step) error {
				<-time.After(fetching)
				return nil
			}}
			plan := func(epoch, skip int) iter.Seq[batch.Step] {
				return func(yield func(batch.Step) bool) {
					for step := range planWithSteps(2*waits)(epoch, skip) {
						if step.Index < waits {
							<-time.After(time.Second)
						}
						if !yield(step) {
							return
						}
					}
				}
			}
			for b, err := range loader.New(planFunc(plan), m.fetch, loader.Config{Workers: workers}).Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				if b.Index == waits {
					<-time.After(time.Minute)
					if exist := int(m.live.Load()); exist != ahead+1 {
						t.Errorf("fetches of %v: %d batches exist, want %d", fetching, exist, ahead+1)
					}
				}
			}
		})
	}
}

// Fetches that block on a pool of Prefetch+1 buffers do not deadlock, because later steps can never hold the buffer
// that the oldest step needs.
func TestBoundedPoolDoesNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slabs := make(chan struct{}, 4)
		fetch := func(ctx context.Context, step batch.Step) (pooledBuffer, error) {
			time.Sleep(rand.N(time.Second))
			slabs <- struct{}{}
			time.Sleep(rand.N(time.Second))
			return pooledBuffer{slabs}, nil
		}
		n := 0
		for _, err := range loader.New(planWithSteps(200), fetch, loader.Config{Workers: 8, Prefetch: 3}).Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			n++
		}
		if n != 200 || len(slabs) != 0 {
			t.Errorf("%d steps, %d slabs left", n, len(slabs))
		}
	})
}

type pooledBuffer struct{ pool chan struct{} }

func (s pooledBuffer) Release() { <-s.pool }

func TestFetchErrorsReportEpochAndStep(t *testing.T) {
	cause := errors.New("no such file")
	var index []int
	for _, tt := range []struct {
		name string
		at   func() error
		want string // follows "loader: epoch 2, step 5: "
		is   error
	}{
		{name: "error", at: func() error { return cause }, want: "no such file", is: cause},
		{name: "sample", at: func() error { return &batch.SampleError{Sample: 7, Err: cause} }, want: "sample 7: no such file", is: cause},
		{name: "panic", at: func() error { panic("boom") }, want: "panic: boom\n"},
		{name: "panic with an error", at: func() error { panic(cause) }, want: "panic: no such file\n", is: cause},
		{name: "panic of the runtime", at: func() error { return fmt.Errorf("%d", index[3]) }, want: "panic: runtime error: index out of range [3] with length 0\n"},
		{name: "panic with nil", at: func() error { panic(nil) }, want: "panic: " + new(runtime.PanicNilError).Error()},
		{name: "goexit", at: func() error { runtime.Goexit(); return nil }, want: "cannot load the batch because the fetch function called runtime.Goexit instead of returning"},
	} {
		for _, workers := range []int{1, 2, 5} {
			for _, late := range []int{0, 4, 6} { // this step is slow
				t.Run(fmt.Sprintf("%s/workers=%d/late=%d", tt.name, workers, late), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						m := &fakeFetcher{onFetch: func(_ context.Context, step batch.Step) error {
							if step.Index == late {
								time.Sleep(time.Hour)
							}
							if step.Index >= 5 { // only the first error is yielded
								return tt.at()
							}
							return nil
						}}
						got, err := drain(t, loader.New(planWithSteps(9), m.fetch, loader.Config{Workers: workers, Prefetch: 4}).Epoch(t.Context(), 2, 1))
						if !reflect.DeepEqual(got, []int{1, 2, 3, 4}) {
							t.Errorf("steps %v before the error, want 1 to 4", got)
						}
						var place *loader.Error
						if !errors.As(err, &place) || place.Epoch != 2 || place.Step != 5 {
							t.Fatalf("the error is %v, want a loader.Error with epoch 2, step 5", err)
						}
						if !strings.HasPrefix(err.Error(), "loader: epoch 2, step 5: "+tt.want) {
							t.Errorf("the error is %q, want %q after the step", err, tt.want)
						}
						if tt.is != nil && !errors.Is(err, tt.is) {
							t.Errorf("%v does not wrap its cause", err)
						}
						if left := m.describeLeaks(); left != "" {
							t.Errorf("left: %s", left)
						}
					})
				})
			}
		}
	}
}

// If a fetch panics, the returned error includes the stack trace.
func TestPanicStack(t *testing.T) {
	fetch := func(context.Context, batch.Step) (*fakeBatch, error) { panic("boom") }
	_, err := drain(t, loader.New(planWithSteps(1), fetch, loader.Config{}).Epoch(t.Context(), 0, 0))
	if err == nil || !strings.Contains(err.Error(), "TestPanicStack.func1") {
		t.Errorf("the error %v lacks the function that panicked", err)
	}
}

// If the plan's iterator panics or calls runtime.Goexit, the error reports the first step that the plan failed to
// produce.
func TestPlanErrorsReportEpochAndStep(t *testing.T) {
	after := func(n int, do func()) planFunc {
		return func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for step := range planWithSteps(n)(epoch, skip) {
					if !yield(step) {
						return
					}
				}
				do()
			}
		}
	}
	for _, tt := range []struct {
		name string
		plan loader.Plan
		n    int
		want string
	}{
		{"panic", after(3, func() { panic("boom") }), 3, "loader: epoch 1, step 3: panic: boom\n"},
		{"panic at once", after(0, func() { panic("boom") }), 0, "loader: epoch 1, step 0: panic: boom\n"},
		{"goexit", after(3, runtime.Goexit), 3, "loader: epoch 1, step 3: cannot get the next step because the step iterator called runtime.Goexit instead of returning"},
		{"panic before the first step", batch.Plan{}, 0, "loader: epoch 1, step 0: panic: batch: invalid Plan.Size 0"},
		{"no plan", nil, 0, "loader: epoch 1, step 0: panic: runtime error: invalid memory address"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeFetcher{}
				got, err := drain(t, loader.New(tt.plan, m.fetch, loader.Config{}).Epoch(t.Context(), 1, 0))
				if len(got) != tt.n || err == nil || !strings.HasPrefix(err.Error(), tt.want) {
					t.Errorf("%d steps and the error %v, want %d and %q", len(got), err, tt.n, tt.want)
				}
			})
		})
	}
}

// When the context is canceled, the error is yielded immediately, even if the running fetches ignore the context. The
// iterator returns only after those fetches have finished.
func TestCancelIsPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{onFetch: func(_ context.Context, step batch.Step) error {
			if step.Index >= 2 {
				time.Sleep(time.Hour)
			}
			return nil
		}}
		stop := errors.New("enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(stop) })
		start := time.Now()
		got, seen := 0, time.Duration(0)
		for _, err := range loader.New(planWithSteps(9), m.fetch, loader.Config{Workers: 2, Prefetch: 5}).Epoch(ctx, 3, 0) {
			if err == nil {
				got++
				continue
			}
			seen = time.Since(start)
			if !errors.Is(err, stop) || err.Error() != "loader: epoch 3, step 2: enough" {
				t.Errorf("the error is %v", err)
			}
		}
		if got != 2 || seen != time.Second {
			t.Errorf("%d steps and the error after %v, want 2 and 1s", got, seen)
		}
		if took := time.Since(start); took != time.Hour {
			t.Errorf("the loop ended after %v, want 1h, when the fetches return", took)
		}
		if begun := m.started.Load(); begun != 4 {
			t.Errorf("%d fetches, want 4: none may start after the cancel", begun)
		}
		if left := m.describeLeaks(); left != "" {
			t.Errorf("left: %s", left)
		}
	})
}

func TestEpochContextCancellation(t *testing.T) {
	cancelled := func(t *testing.T) context.Context {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		return ctx
	}
	t.Run("before the loop", func(t *testing.T) {
		m := &fakeFetcher{}
		got, err := drain(t, loader.New(planWithSteps(9), m.fetch, loader.Config{}).Epoch(cancelled(t), 1, 4))
		if len(got) != 0 || !errors.Is(err, context.Canceled) || err.Error() != "loader: epoch 1, step 4: context canceled" {
			t.Errorf("steps %v and the error %v", got, err)
		}
	})
	t.Run("before an empty loop", func(t *testing.T) {
		m := &fakeFetcher{}
		if got, err := drain(t, loader.New(planWithSteps(9), m.fetch, loader.Config{}).Epoch(cancelled(t), 1, 9)); len(got) != 0 || err != nil {
			t.Errorf("steps %v and the error %v, want neither", got, err)
		}
	})
	// The loop body cancels the context while the plan is still computing the next step. If there is no next step,
	// all batches were delivered, so no error is expected.
	for _, more := range []bool{false, true} {
		t.Run(fmt.Sprintf("in the last body/more=%v", more), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				plan := func(epoch, skip int) iter.Seq[batch.Step] {
					return func(yield func(batch.Step) bool) {
						if yield(batch.Step{Index: 0}) {
							time.Sleep(time.Minute)
							_ = more && yield(batch.Step{Index: 1})
						}
					}
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var last error
				m := &fakeFetcher{}
				for _, err := range loader.New(planFunc(plan), m.fetch, loader.Config{}).Epoch(ctx, 0, 0) {
					last = err
					cancel()
				}
				if (last != nil) != more {
					t.Errorf("the error is %v", last)
				}
			})
		})
	}
	// A custom Context type propagates cancellation to its children asynchronously. The loop must still end at the
	// next item.
	t.Run("foreign context", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			m := &fakeFetcher{}
			n := 0
			for _, err := range loader.New(planWithSteps(9), m.fetch, loader.Config{}).Epoch(customContext{ctx}, 0, 0) {
				if err == nil {
					n++
					synctest.Wait()
					cancel()
				}
			}
			if n != 1 {
				t.Errorf("%d steps after the context was cancelled", n-1)
			}
		})
	})
}

// customContext hides the wrapped context's values, so that package context treats it as a third-party implementation.
type customContext struct{ context.Context }

func (f customContext) Value(key any) any { return nil }

// Breaking out of the loop cancels the running fetches, and no new fetches start.
func TestBreakStopsFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{onFetch: func(ctx context.Context, step batch.Step) error {
			if step.Index > 0 {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}}
		for range loader.New(planWithSteps(100), m.fetch, loader.Config{Workers: 3, Prefetch: 50}).Epoch(t.Context(), 0, 0) {
			synctest.Wait()
			break
		}
		if begun := m.started.Load(); begun != 4 {
			t.Errorf("%d fetches, want 4: the first, then one for each worker", begun)
		}
	})
}

// When one fetch fails, the other running fetches are canceled before the error is yielded.
func TestErrorStopsFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{onFetch: func(ctx context.Context, step batch.Step) error {
			if step.Index == 0 {
				return errors.New("bad")
			}
			<-ctx.Done()
			return ctx.Err()
		}}
		for _, err := range loader.New(planWithSteps(9), m.fetch, loader.Config{Workers: 4}).Epoch(t.Context(), 0, 0) {
			synctest.Wait()
			if n := m.running.Load(); err == nil || n != 0 {
				t.Errorf("%d fetches still run when the body gets the error %v", n, err)
			}
		}
	})
}

// Interleaved and nested iterations over the same Loader do not interfere with each other.
func TestOverlappingIterations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{onFetch: func(context.Context, batch.Step) error { time.Sleep(rand.N(time.Second)); return nil }}
		l := loader.New(planWithSteps(30), m.fetch, loader.Config{Workers: 2})
		next, stop := iter.Pull2(l.Epoch(t.Context(), 1, 0))
		defer stop()
		for b, err := range l.Epoch(t.Context(), 0, 0) {
			c, cerr, ok := next()
			if err != nil || cerr != nil || !ok || b.Epoch != 0 || c.Epoch != 1 || c.Index != b.Index {
				t.Fatalf("step %v beside %v, errors %v and %v", b, c, err, cerr)
			}
			if b.Index%10 == 0 {
				if got, err := drain(t, l.Epoch(t.Context(), 2, 25)); err != nil || len(got) != 5 {
					t.Fatalf("the loop inside: steps %v, error %v", got, err)
				}
			}
		}
		if _, _, ok := next(); ok {
			t.Error("the second loop has more steps")
		}
		if s := l.Stats(); s.Steps != 75 {
			t.Errorf("%d steps in all, want 75", s.Steps)
		}
		if left := m.describeLeaks(); left != "" {
			t.Errorf("left: %s", left)
		}
	})
}

// The iterator returned by Epoch yields the same steps each time it is ranged over.
func TestEpochIteratorIsReusable(t *testing.T) {
	m := &fakeFetcher{}
	seq := loader.New(planWithSteps(5), m.fetch, loader.Config{}).Epoch(t.Context(), 0, 1)
	for range 2 {
		if got, err := drain(t, seq); err != nil || !reflect.DeepEqual(got, []int{1, 2, 3, 4}) {
			t.Errorf("steps %v, error %v", got, err)
		}
	}
}

// The loader yields nil batches, including typed nil pointers, without calling Release on them.
func TestNilBatchesAreNotReleased(t *testing.T) {
	pointers := loader.New(planWithSteps(3), func(context.Context, batch.Step) (*fakeBatch, error) { return nil, nil }, loader.Config{})
	wrapped := loader.New(planWithSteps(3), func(context.Context, batch.Step) (interface{ Release() }, error) { return (*fakeBatch)(nil), nil }, loader.Config{})
	none := loader.New(planWithSteps(3), func(context.Context, batch.Step) (any, error) { return nil, nil }, loader.Config{})
	consumeTwoBatches(t, pointers)
	consumeTwoBatches(t, wrapped)
	consumeTwoBatches(t, none)
}

func consumeTwoBatches[T any](t *testing.T, l *loader.Loader[T]) {
	n := 0
	for _, err := range l.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Error(err)
		}
		if n++; n == 2 {
			break // the loader releases the third batch
		}
	}
	if n != 2 {
		t.Errorf("%d steps, want 2", n)
	}
}

// If a fetch returns a value and an error, the loader ignores the value.
func TestValueReturnedWithErrorIsIgnored(t *testing.T) {
	m := &fakeFetcher{}
	fetch := func(_ context.Context, step batch.Step) (*fakeBatch, error) {
		return &fakeBatch{Step: step, fetcher: m}, errors.New("half read")
	}
	if _, err := drain(t, loader.New(planWithSteps(3), fetch, loader.Config{}).Epoch(t.Context(), 0, 0)); err == nil {
		t.Error("no error")
	}
	if left := m.describeLeaks(); left != "" {
		t.Errorf("released: %s", left)
	}
}

// If a Release panics, all other batches are released and all goroutines end
// before the panic reaches the caller.
func TestPanicInReleaseDoesNotLeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{}
		defer func() {
			if p := recover(); p != "step 2 is released twice" {
				t.Errorf("recovered %v", p)
			}
			if n := m.live.Load(); n != 0 {
				t.Errorf("%d batches are left", n)
			}
		}()
		fetch := func(ctx context.Context, step batch.Step) (*fakeBatch, error) {
			b, err := m.fetch(ctx, step)
			if step.Index == 2 {
				b.Release()
			}
			return b, err
		}
		for range loader.New(planWithSteps(9), fetch, loader.Config{Prefetch: 6}).Epoch(t.Context(), 0, 0) {
			synctest.Wait()
			break
		}
	})
}

// Stats reports the exact counts and durations for workloads with fixed fetch and processing times.
func TestStats(t *testing.T) {
	for _, tt := range []struct {
		name           string
		workers, ahead int
		fetch, body    time.Duration
		want           loader.Stats
		share          float64
	}{
		// The loop waits 3 s for the first batch and 2 s for the others.
		{name: "fetches are slower", workers: 1, ahead: 1, fetch: 3 * time.Second, body: time.Second,
			want:  loader.Stats{Steps: 6, Samples: 12, Bytes: 6 * 24, Fetch: 18 * time.Second, Wait: 14 * time.Second, Work: 6 * time.Second},
			share: 0.7},
		// The loop waits 1 s for the first batch. The worker then fetches the
		// second and waits 2 s before it may fetch the third. So 0, 1 and 1
		// batches are ready when the loop asks.
		{name: "the body is slower", workers: 1, ahead: 1, fetch: time.Second, body: 3 * time.Second,
			want:  loader.Stats{Steps: 6, Samples: 12, Bytes: 6 * 24, Fetch: 6 * time.Second, Idle: 4 * time.Second, Wait: 2 * time.Second, Work: 18 * time.Second, Ready: 4. / 6},
			share: 0.1},
		// Both workers fetch in the first second, and one of them in the next.
		{name: "two workers", workers: 2, ahead: 2, fetch: time.Second, body: 3 * time.Second,
			want:  loader.Stats{Steps: 6, Samples: 12, Bytes: 6 * 24, Fetch: 6 * time.Second, Wait: 2 * time.Second, Work: 18 * time.Second, Ready: 6. / 6},
			share: 0.1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &fakeFetcher{onFetch: func(context.Context, batch.Step) error { time.Sleep(tt.fetch); return nil }}
				plan := func(epoch, skip int) iter.Seq[batch.Step] {
					return func(yield func(batch.Step) bool) {
						for i := range 3 {
							if !yield(batch.Step{Epoch: epoch, Index: i, Samples: []int{1, 2, 2}, Padded: 1}) {
								return
							}
						}
					}
				}
				l := loader.New(planFunc(plan), m.fetch, loader.Config{Workers: tt.workers, Prefetch: tt.ahead})
				if s := l.Stats(); s != (loader.Stats{}) || s.WaitShare() != 0 {
					t.Errorf("before the first epoch: %+v", s)
				}
				for epoch := range 2 {
					for _, err := range l.Epoch(t.Context(), epoch, 0) {
						if err != nil {
							t.Fatal(err)
						}
						time.Sleep(tt.body)
					}
				}
				if s := l.Stats(); s != tt.want || s.WaitShare() != tt.share {
					t.Errorf("stats %+v\nwant  %+v, share %v", s, tt.want, tt.share)
				}
			})
		})
	}
}

// Stats includes a step whose loop body panicked, and is safe to call concurrently with an iteration.
func TestStatsAfterLoopBodyPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeFetcher{}
		l := loader.New(planWithSteps(9), m.fetch, loader.Config{})
		done := make(chan struct{})
		go func() {
			defer close(done)
			for l.Stats().Steps == 0 {
				time.Sleep(time.Millisecond)
			}
		}()
		func() {
			defer func() { _ = recover() }()
			for range l.Epoch(t.Context(), 0, 0) {
				time.Sleep(time.Second)
				panic("body")
			}
		}()
		<-done
		if s := l.Stats(); s.Steps != 1 || s.Work != time.Second {
			t.Errorf("stats %+v, want one step and 1s of work", s)
		}
	})
}

// sequentialEpochs is a reference implementation of Loader.Epochs for epochs 0 and 1. It fetches and yields one step
// at a time.
func sequentialEpochs(ctx context.Context, plan loader.Plan, fetch loader.Fetch[*fakeBatch], skip int) iter.Seq2[*fakeBatch, error] {
	steps := slices.Collect(plan.Epoch(0, 0))
	if len(steps) > 0 {
		steps = slices.Concat(steps[min(skip, len(steps)):], slices.Collect(plan.Epoch(1, 0)))
	}
	return func(yield func(*fakeBatch, error) bool) {
		for _, step := range steps {
			b, err := fetch(ctx, step)
			if err != nil {
				yield(nil, &loader.Error{Epoch: step.Epoch, Step: step.Index, Err: err})
				return
			}
			if !yield(b, nil) {
				return
			}
			b.Release()
		}
	}
}

// FuzzPlainLoop checks that the loader yields the same batches and errors as a sequential loop, with arbitrary
// delays, worker counts, prefetch depths, failures and early exits.
func FuzzPlainLoop(f *testing.F) {
	f.Add(uint8(2), int8(3), uint8(0), uint8(255), []byte{1, 9, 0, 4, 200, 7})
	f.Add(uint8(1), int8(-1), uint8(2), uint8(255), []byte{1, 9, 0, 4, 200, 7})
	f.Add(uint8(7), int8(20), uint8(1), uint8(3), []byte{90, 1, 9, 0, 4, 255, 7})
	f.Add(uint8(3), int8(2), uint8(0), uint8(255), []byte("a long plan that goes round the ring of slots many times over"))
	f.Add(uint8(0), int8(0), uint8(9), uint8(0), []byte{})
	f.Fuzz(func(t *testing.T, workers uint8, prefetch int8, skip, stop uint8, data []byte) {
		synctest.Test(t, func(t *testing.T) {
			plan := batch.Plan{Size: 1 + len(data)%3, Samples: func(epoch, skip int) iter.Seq[int] {
				return func(yield func(int) bool) {
					for k := skip; k < len(data) && yield(k); k++ {
					}
				}
			}}
			m := &fakeFetcher{onFetch: func(_ context.Context, step batch.Step) error {
				for _, k := range step.Samples {
					time.Sleep(time.Duration(data[k]%32) * time.Millisecond)
					if data[k] == 255 {
						return &batch.SampleError{Sample: k, Err: errors.New("bad")}
					}
				}
				return nil
			}}
			l := loader.New(plan, m.fetch, loader.Config{Workers: int(workers % 16), Prefetch: int(prefetch)})
			trace := func(seq iter.Seq2[*fakeBatch, error]) (trace []string) {
				for b, err := range seq {
					if err != nil {
						trace = append(trace, err.Error())
						continue
					}
					trace = append(trace, fmt.Sprint(b.Step))
					if len(trace) > int(stop) {
						break
					}
				}
				return trace
			}
			got, want := trace(l.Epochs(t.Context(), 0, int(skip), 2)), trace(sequentialEpochs(t.Context(), plan, (&fakeFetcher{onFetch: m.onFetch}).fetch, int(skip)))
			if !reflect.DeepEqual(got, want) {
				t.Errorf("the loader gives %v\nthe plain loop %v", got, want)
			}
			if left := m.describeLeaks(); left != "" {
				t.Errorf("left: %s", left)
			}
		})
	})
}

// Epochs yields the steps of consecutive epochs, starting at the given epoch and step.
func TestEpochs(t *testing.T) {
	var all [][2]int
	for epoch := range 4 {
		for step := range 3 {
			all = append(all, [2]int{epoch, step})
		}
	}
	for _, tt := range []struct {
		first, skip, end int
		want             [][2]int
	}{
		{0, 0, 4, all},
		{0, 2, 4, all[2:]},
		{0, 3, 4, all[3:]}, // from the end of an epoch
		{0, 9, 4, all[3:]},
		{2, 1, 4, all[7:]},
		{1, 0, 2, all[3:6]},
		{1, 0, 1, nil},
	} {
		m := &fakeFetcher{}
		var got [][2]int
		for b, err := range loader.New(planWithSteps(3), m.fetch, loader.Config{}).Epochs(t.Context(), tt.first, tt.skip, tt.end) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, [2]int{b.Epoch, b.Index})
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("Epochs(%d, %d, %d): %v, want %v", tt.first, tt.skip, tt.end, got, tt.want)
		}
	}
	// With an empty plan, the iteration ends immediately instead of trying every epoch.
	for range loader.New(planWithSteps(0), new(fakeFetcher).fetch, loader.Config{}).Epochs(t.Context(), 0, 0, math.MaxInt) {
		t.Error("the loop got a step of an empty plan")
	}
}
