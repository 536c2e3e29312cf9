// Package inflight decides how many requests to a file system are in flight.
//
// A warm disk answers in microseconds, so a few goroutines keep the cores busy, and more only cost time. A
// network mount or a cold disk may take 5 ms for each stat, open and read. One goroutine then gets 200 answers a
// second, while the cores idle. The fix is to send many requests at once, but not so many that the ranks
// of a cluster flood their file server.
//
// Each pipeline has one [Limiter], which travels in its context. A request goes through [Limiter.Do], which takes a
// slot and measures how long the answer takes. A loop over files goes through [Limiter.For]. It starts with the
// goroutines that suit a warm disk, and adds more if recent requests were slow.
// Only requests hold slots, and loops don't. So loops may be nested, even with a single slot.
//
// A memory-mapped file makes its requests by page faults, one at a time. [Pages] announces the parts that will be
// read, with a slot for each, so that they arrive side by side.
//
// Timing tells how many requests to send. The kind of mount, from [Limiter.Mount], tells how to send them.
//
// Object stores have limits of their own, in package source. [Local] gives each pipeline its own copy of any other limit.
package inflight

import (
	"context"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/waiting/stall"
)

const (
	variable    = "SHARDFEED_MAX_REQUESTS"
	maxRequests = 256
)

// A request is slow if it takes longer than slowLatency, plus byteTime for each byte.
const (
	slowLatency = 300 * time.Microsecond
	byteTime    = 2 * time.Nanosecond
)

// The score rises by slowWeight with a slow request, and falls by 1 with a quick one. So storage counts as slow
// even if the system's caches answer two requests in three, and one delay on a busy machine doesn't count.
const (
	slowWeight = 3
	slowScore  = 8
	maxScore   = 64
)

// Limiter bounds and measures the requests of one pipeline. Several goroutines may use it.
type Limiter struct {
	slots    chan struct{} // has an item for each request in flight
	borrowed chan struct{} // has an item for each goroutine that loops have added
	queued   chan struct{} // has an item for each block in the queue of a FUSE mount
	score    atomic.Int32
	mounts   sync.Map // the disk.Mount of each device
	locals   sync.Map // the value of each Local
}

// New returns the Limiter for one of some processes that share a pipeline's bound.
func New(processes int) (*Limiter, error) {
	bound := maxRequests
	if text := os.Getenv(variable); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fault.Optionf("invalid %s value %q: must be an integer from 1 to %d", variable, text, maxRequests)
		}
		bound = min(bound, n)
	}
	return newLimiter(max(1, bound/max(1, processes))), nil
}

func newLimiter(bound int) *Limiter {
	goroutines := min(bound, disk.MaxOpen()/8) // each may have a file open, and a process may have several pipelines
	return &Limiter{slots: make(chan struct{}, bound), borrowed: make(chan struct{}, goroutines), queued: make(chan struct{}, fuseQueue)}
}

type limiterKey struct{}

// With returns a context that has a Limiter: its own if it has one, and else a new one.
func With(ctx context.Context) (context.Context, error) {
	if ctx.Value(limiterKey{}) != nil {
		return ctx, nil
	}
	l, err := New(1)
	if err != nil {
		return ctx, err
	}
	return l.In(ctx), nil
}

// In returns a context that has this Limiter.
func (l *Limiter) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, limiterKey{}, l)
}

// Of returns the Limiter of a context. Work that belongs to no pipeline gets a new one.
func Of(ctx context.Context) *Limiter {
	if l, ok := ctx.Value(limiterKey{}).(*Limiter); ok {
		return l
	}
	return newLimiter(maxRequests)
}

// Do waits for a slot, and calls request, which reads about size bytes of a file. request may make several system
// calls in turn, but must not use the Limiter.
func (l *Limiter) Do(ctx context.Context, file string, size int, request func() error) error {
	if err := l.acquire(ctx); err != nil {
		return err
	}
	defer l.release()
	defer waitFor(ctx, file).End()
	began := time.Now()
	err := request()
	change := int32(-1)
	if time.Since(began) > slowLatency+time.Duration(size)*byteTime {
		change = slowWeight
	}
	l.score.Store(min(max(0, l.score.Load()+change), maxScore)) // a lost update does no harm
	return err
}

// Stat is os.Stat as a request.
func (l *Limiter) Stat(ctx context.Context, file string) (info os.FileInfo, err error) {
	err = l.Do(ctx, file, 0, func() error {
		info, err = os.Stat(file)
		return err
	})
	return info, err
}

// Mount returns the kind of file system that has a file. The answer lasts only as long as the pipeline, since the system
// gives the number of an unmounted device to the next one.
func (l *Limiter) Mount(info os.FileInfo) disk.Mount {
	device := disk.Device(info)
	mount, known := l.mounts.Load(device)
	if !known {
		mount, _ = l.mounts.LoadOrStore(device, disk.MountOf(device))
	}
	return mount.(disk.Mount)
}

// waitFor begins a wait that a timeout can name, in case the mount hangs.
func waitFor(ctx context.Context, file string) *stall.Wait {
	wait := stall.NewWait(ctx)
	if wait != nil {
		wait.For("the file system of " + file)
	}
	return wait
}

func (l *Limiter) acquire(ctx context.Context) error {
	if trySend(l.slots) {
		return nil
	}
	select {
	case l.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *Limiter) release() { <-l.slots }

func trySend(c chan<- struct{}) bool {
	select {
	case c <- struct{}{}:
		return true
	default:
		return false
	}
}

// Slow reports whether recent requests have waited for the storage.
func (l *Limiter) Slow() bool { return l.score.Load() >= slowScore }

// For is parallel.For for calls that mostly make requests. It runs least calls at once, and more if the storage is slow.
func (l *Limiter) For(ctx context.Context, n, least int, f func(ctx context.Context, i int) error) error {
	done := 0
	for ; done < n && least <= 1 && !l.Slow() && ctx.Err() == nil; done++ { // waking another thread takes longer than a warm request
		if err := f(ctx, done); err != nil {
			return err
		}
	}
	return parallel.Grow(ctx, n-done, least, l, func(ctx context.Context, i int) error { return f(ctx, done+i) })
}

// Borrow implements parallel.Spare.
func (l *Limiter) Borrow() bool { return l.Slow() && trySend(l.borrowed) }

// Return implements parallel.Spare.
func (l *Limiter) Return() { <-l.borrowed }
