package residency

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// sharedState is the state that a table's readers share with its manager goroutine. Readers acquire open chunks by
// incrementing their reference counts, and contact the manager only for chunks that are not open.
type sharedState struct {
	Config
	rows     *mapped.Subtables       // row range of each chunk, and its table while the chunk is open
	refs     []atomic.Int32          // reference count of each chunk, plus openFlag if it is open
	combined atomic.Pointer[Mapping] // all chunks mapped as one table for faster reads, or nil
	setPool  sync.Pool               // pool of *chunkSet

	// Total estimated and actual sizes of the chunks loaded so far.
	estimatedBytes, actualBytes atomic.Int64

	progress      readProgress
	wake          chan struct{}       // signaled when readers reach progress.wakeAt, or a load slot may be free
	calls         chan func(*manager) // functions to run on the manager's goroutine
	reportRelease atomic.Bool         // whether readers must notify the manager when they release chunks

	openCtx context.Context // context passed to Open
	ctx     context.Context // derived from openCtx; also canceled when the table is closed
	cancel  context.CancelFunc
}

// openFlag is added to the reference count of an open chunk, so that a single atomic operation can both acquire the
// chunk and check that it is open.
const openFlag = 1 << 30

// chunkSet is a reusable list of distinct chunk indexes.
type chunkSet struct {
	list []int
	seen []bool // scratch space for deduplication; all false between calls to chunksOf
}

// chunksOf returns the chunks that contain the given rows. The caller must return the result to r.setPool.
func (r *sharedState) chunksOf(rows []int) *chunkSet {
	set, _ := r.setPool.Get().(*chunkSet)
	if set == nil {
		set = &chunkSet{seen: make([]bool, len(r.Chunks))}
	}
	list, seen := set.list[:0], set.seen
	all, end := r.rows, uint(r.rows.Len())
	for _, row := range rows {
		if uint(row) >= end {
			continue // Read returns the error
		}
		if i := all.At(row); !seen[i] {
			seen[i] = true
			list = append(list, i)
		}
	}
	for _, i := range list {
		seen[i] = false
	}
	set.list = list
	return set
}

// visitChunks calls visit once for each chunk that contains any of the given rows.
func (r *sharedState) visitChunks(rows []int, visit func(chunk int)) {
	set := r.chunksOf(rows)
	defer r.setPool.Put(set)
	for _, i := range set.list {
		visit(i)
	}
}

// withChunks loads the chunks that step needs, and keeps them open while it calls f.
func (r *sharedState) withChunks(ctx context.Context, step batch.Step, f func() error) error {
	at := position{step.Epoch, step.Index}
	if r.progress.recordStep(at) {
		signal(r.wake)
	}
	set := r.chunksOf(step.Samples)
	defer r.setPool.Put(set)
	if !r.tryAcquire(set.list) {
		blocked := timing.Start(r.ctx, timing.Blocked)
		err := r.acquire(ctx, set.list, new(at))
		blocked.Stop()
		if err != nil {
			return err
		}
	}
	defer r.release(set.list)
	return f()
}

// acquireRow returns the chunk that contains row, loading it if necessary, and keeps it open until release is called.
// It does not trigger prefetching.
func (r *sharedState) acquireRow(ctx context.Context, row int) (chunk *mapped.Subtable, release func(), err error) {
	needed := []int{r.rows.At(row)}
	if !r.tryAcquire(needed) {
		if err := r.acquire(ctx, needed, nil); err != nil {
			return nil, nil, err
		}
	}
	return &r.rows.All[needed[0]], func() { r.release(needed) }, nil
}

// tryAcquire increments the reference count of each of the given chunks. If any of them is not open, it acquires none
// and returns false.
func (r *sharedState) tryAcquire(chunks []int) bool {
	for n, i := range chunks {
		if r.refs[i].Add(1) < openFlag {
			r.addRefs(chunks[:n+1], -1)
			return false
		}
	}
	return true
}

// acquire waits until the given chunks are open, and takes a reference to each. If the disk is full, it retries for a
// while, since other programs may free space. step is nil for reads that are not part of a training step.
func (r *sharedState) acquire(ctx context.Context, chunks []int, step *position) error {
	defer r.Store.StartWait()()
	err := r.request(ctx, chunks, step)
	for began := time.Now(); fault.Is(err, syscall.ENOSPC) && time.Since(began) <= stallTimeout; {
		time.Sleep(maxRetryDelay)
		err = r.request(ctx, chunks, step)
	}
	return err
}

// request asks the manager to load and acquire the given chunks, and waits for its reply.
func (r *sharedState) request(ctx context.Context, chunks []int, step *position) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	req := &request{chunks: chunks, step: step, done: make(chan error, 1)}
	if err := r.call(func(m *manager) { m.enqueue(req) }); err != nil {
		return err
	}
	select {
	case err := <-req.done:
		return err
	case <-ctx.Done():
		if r.call(func(m *manager) { m.abandon(req) }) != nil {
			<-req.done // the manager is stopping, but uses the chunks slice until it has replied
		}
		return context.Cause(ctx)
	}
}

// release drops the chunk references taken by tryAcquire or acquire.
func (r *sharedState) release(chunks []int) {
	r.addRefs(chunks, -1)
	if r.reportRelease.Load() {
		defer timing.Start(r.ctx, timing.Blocked).Stop()
		_ = r.call(func(m *manager) { m.handleRelease(chunks) }) // if the manager has stopped, close cleans up instead
	}
}

func (r *sharedState) addRefs(chunks []int, n int32) {
	for _, i := range chunks {
		r.refs[i].Add(n)
	}
}

// call runs f on the manager's goroutine, and waits for it to finish. It returns an error if the table is closed.
func (r *sharedState) call(f func(*manager)) error {
	done := make(chan struct{})
	run := func(m *manager) {
		f(m)
		close(done)
	}
	select {
	case r.calls <- run:
		<-done
		return nil
	case <-r.ctx.Done():
		return r.shutdownError()
	}
}

// shutdownError returns the error to report to readers once the table is closed or its context is canceled.
func (r *sharedState) shutdownError() error {
	if cause := context.Cause(r.openCtx); cause != nil {
		return fmt.Errorf("shards: %s: the context passed to Open must not be canceled while the dataset is being read: %w",
			r.Name, cause)
	}
	return mapped.ErrClosed
}
