// Package inflight controls the number of concurrent requests to a file system.
//
// A warm disk responds in microseconds, so a few goroutines keep the cores busy, and more only add overhead. A
// network mount or a cold disk may take 5 ms for each stat, open and read. One goroutine then completes 200 requests
// per second, while the cores are idle. The fix is to send many requests at once, but not so many that the ranks of a
// cluster overload their file server.
//
// Each pipeline has one [Limiter], which is carried in its context. A request goes through [Limiter.Do], which
// acquires a slot (a permit for one request) and measures the latency. A loop over files goes through [Limiter.For],
// which starts with enough goroutines for a warm disk, and adds more if recent requests were slow. Only requests hold
// slots, so loops may be nested, even with a single slot.
//
// A memory-mapped file is read through page faults, one at a time. [Pages] prefetches the byte ranges that will be
// read, using one slot for each, so that they load concurrently.
//
// Latency determines how many requests to send. The type of mount, from [Limiter.Mount], determines how to send them.
//
// Object stores have separate limits, in package source. [Local] provides a per-pipeline instance of any other limit.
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
	maxRequestsEnv = "SHARDFEED_MAX_REQUESTS"
	maxRequests    = 256
)

// A request is slow if it takes longer than slowLatency, plus byteTime for each byte.
const (
	slowLatency = 300 * time.Microsecond
	byteTime    = 2 * time.Nanosecond
)

// Limiter.slowness rises by slowWeight for each slow request, and falls by 1 for each fast one. Storage therefore
// counts as slow even if the kernel's caches serve two out of three requests, but not after a single delay on a busy
// machine.
const (
	slowWeight = 3
	slowScore  = 8
	maxScore   = 64
)

// Limiter limits the concurrency of one pipeline's file system requests, and tracks their latency. It is safe for
// concurrent use.
type Limiter struct {
	slots           chan struct{} // semaphore for requests in flight
	extraGoroutines chan struct{} // semaphore for the extra goroutines that loops start
	fuseSlots       chan struct{} // semaphore for blocks in the FUSE read-ahead queue
	slowness        atomic.Int32
	mounts          sync.Map // caches the disk.Mount of each device
	locals          sync.Map // maps each *Local to its value for this pipeline
}

// New returns a Limiter for one process. The pipeline's request limit is divided evenly among the given number of
// processes.
func New(processes int) (*Limiter, error) {
	bound := maxRequests
	if text := os.Getenv(maxRequestsEnv); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fault.Optionf("invalid %s value %q: must be an integer from 1 to %d", maxRequestsEnv, text, maxRequests)
		}
		bound = min(bound, n)
	}
	return newLimiter(max(1, bound/max(1, processes))), nil
}

func newLimiter(bound int) *Limiter {
	goroutines := min(bound, disk.MaxOpen()/8) // each may have a file open, and a process may have several pipelines
	return &Limiter{slots: make(chan struct{}, bound), extraGoroutines: make(chan struct{}, goroutines), fuseSlots: make(chan struct{}, fuseQueueLen)}
}

type limiterKey struct{}

// With returns a context that carries a Limiter. It creates a new Limiter only if ctx does not already have one.
func With(ctx context.Context) (context.Context, error) {
	if ctx.Value(limiterKey{}) != nil {
		return ctx, nil
	}
	l, err := New(1)
	if err != nil {
		return ctx, err
	}
	return l.NewContext(ctx), nil
}

// NewContext returns a copy of ctx that carries l.
func (l *Limiter) NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, limiterKey{}, l)
}

// FromContext returns the Limiter in ctx, or a new Limiter if ctx has none.
func FromContext(ctx context.Context) *Limiter {
	if l, ok := ctx.Value(limiterKey{}).(*Limiter); ok {
		return l
	}
	return newLimiter(maxRequests)
}

// Do waits for a free slot and then calls request, which is expected to read about size bytes of the named file.
// request may make several sequential system calls, but must not use the Limiter.
func (l *Limiter) Do(ctx context.Context, file string, size int, request func() error) error {
	if err := l.acquire(ctx); err != nil {
		return err
	}
	defer l.release()
	defer beginWait(ctx, file).End()
	began := time.Now()
	err := request()
	change := int32(-1)
	if time.Since(began) > slowLatency+time.Duration(size)*byteTime {
		change = slowWeight
	}
	l.slowness.Store(min(max(0, l.slowness.Load()+change), maxScore)) // a lost update does no harm
	return err
}

// Stat calls os.Stat, subject to the concurrency limit.
func (l *Limiter) Stat(ctx context.Context, file string) (info os.FileInfo, err error) {
	err = l.Do(ctx, file, 0, func() error {
		info, err = os.Stat(file)
		return err
	})
	return info, err
}

// Mount describes the file system that contains a file. The result is cached per Limiter rather than globally,
// because the kernel reuses device numbers after an unmount.
func (l *Limiter) Mount(info os.FileInfo) disk.Mount {
	device := disk.Device(info)
	mount, known := l.mounts.Load(device)
	if !known {
		mount, _ = l.mounts.LoadOrStore(device, disk.MountOf(device))
	}
	return mount.(disk.Mount)
}

// beginWait registers a wait for the file system that contains file, so that a timeout error can name the file if the
// mount hangs. The caller must call End on the result.
func beginWait(ctx context.Context, file string) *stall.Wait {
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

// Slow reports whether recent requests have had high latency.
func (l *Limiter) Slow() bool { return l.slowness.Load() >= slowScore }

// For is like parallel.For, for calls that mostly do file I/O. It uses minWorkers goroutines, and adds more if the
// storage is slow.
func (l *Limiter) For(ctx context.Context, n, minWorkers int, f func(ctx context.Context, i int) error) error {
	done := 0
	// Run inline while storage is fast: waking another thread takes longer than a cached request.
	for ; done < n && minWorkers <= 1 && !l.Slow() && ctx.Err() == nil; done++ {
		if err := f(ctx, done); err != nil {
			return err
		}
	}
	return parallel.Grow(ctx, n-done, minWorkers, l, func(ctx context.Context, i int) error { return f(ctx, done+i) })
}

// Borrow implements parallel.GoroutineBudget.
func (l *Limiter) Borrow() bool { return l.Slow() && trySend(l.extraGoroutines) }

// Return implements parallel.GoroutineBudget.
func (l *Limiter) Return() { <-l.extraGoroutines }
