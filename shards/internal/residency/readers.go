package residency

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// readers is the state that the readers of a table share with its manager. A reader takes open
// chunks by incrementing their reference counts. It asks the manager only for the other chunks.
type readers struct {
	Config
	rows  *mapped.Subtables       // the rows of each chunk, and its table while it is open
	refs  []atomic.Int32          // for each chunk, the number of its readers, plus isOpen
	whole atomic.Pointer[Mapping] // all chunks as one table, which is faster; or nil
	sets  sync.Pool               // of *chunkSet

	// The estimated and the true sizes of all chunks that were loaded.
	estimated, measured atomic.Int64

	progress      readProgress
	wake          chan struct{}       // tells the manager that progress has passed its alarm, or that it may load
	calls         chan func(*manager) // run in the manager's goroutine
	reportRelease atomic.Bool         // whether the manager must learn of each release at once

	opened context.Context // of Open
	ctx    context.Context // ends with opened, or when the table is closed
	cancel context.CancelFunc
}

// isOpen is added to the reference count of an open chunk. So one atomic operation both takes a
// chunk and checks that it is open.
const isOpen = 1 << 30

// chunkSet is a list of distinct chunks.
type chunkSet struct {
	list []int
	seen []bool // all false between calls of chunksOf
}

// chunksOf returns the chunks that have some rows. The caller puts the result into r.sets.
func (r *readers) chunksOf(rows []int) *chunkSet {
	set, _ := r.sets.Get().(*chunkSet)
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

// visitChunks calls visit once for each chunk that has one of the rows.
func (r *readers) visitChunks(rows []int, visit func(chunk int)) {
	set := r.chunksOf(rows)
	defer r.sets.Put(set)
	for _, i := range set.list {
		visit(i)
	}
}

// read calls f while the chunks of a step are open.
func (r *readers) read(ctx context.Context, step batch.Step, f func() error) error {
	at := position{step.Epoch, step.Index}
	if r.progress.move(at) {
		signal(r.wake)
	}
	set := r.chunksOf(step.Samples)
	defer r.sets.Put(set)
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

// holdRow keeps the chunk of a row open until release is called. It causes no prefetching.
func (r *readers) holdRow(ctx context.Context, row int) (chunk *mapped.Subtable, release func(), err error) {
	needed := []int{r.rows.At(row)}
	if !r.tryAcquire(needed) {
		if err := r.acquire(ctx, needed, nil); err != nil {
			return nil, nil, err
		}
	}
	return &r.rows.All[needed[0]], func() { r.release(needed) }, nil
}

// tryAcquire takes a reference to each of some chunks, if all are open.
func (r *readers) tryAcquire(chunks []int) bool {
	for n, i := range chunks {
		if r.refs[i].Add(1) < isOpen {
			r.addRefs(chunks[:n+1], -1)
			return false
		}
	}
	return true
}

// acquire is like tryAcquire, but waits until the chunks are open. If the disk is full, it retries
// for a while, since other programs may free some space. step is nil if the caller reads no step.
func (r *readers) acquire(ctx context.Context, chunks []int, step *position) error {
	defer r.Store.StartWait()()
	err := r.request(ctx, chunks, step)
	for began := time.Now(); errors.Is(err, syscall.ENOSPC) && time.Since(began) <= patience; {
		time.Sleep(slowTick)
		err = r.request(ctx, chunks, step)
	}
	return err
}

// request asks the manager for references to some chunks, and waits for the answer.
func (r *readers) request(ctx context.Context, chunks []int, step *position) error {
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
			<-req.done // the manager is stopping, and reads chunks until it has answered
		}
		return context.Cause(ctx)
	}
}

// release undoes tryAcquire and acquire.
func (r *readers) release(chunks []int) {
	r.addRefs(chunks, -1)
	if r.reportRelease.Load() {
		defer timing.Start(r.ctx, timing.Blocked).Stop()
		_ = r.call(func(m *manager) { m.released(chunks) }) // if it has stopped, close does the rest
	}
}

func (r *readers) addRefs(chunks []int, n int32) {
	for _, i := range chunks {
		r.refs[i].Add(n)
	}
}

// call runs f in the manager's goroutine, and waits for it. It fails if the table is closed.
func (r *readers) call(f func(*manager)) error {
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
		return r.whyStopped()
	}
}

// whyStopped returns the error for a reader after r.ctx has ended.
func (r *readers) whyStopped() error {
	if cause := context.Cause(r.opened); cause != nil {
		return fmt.Errorf("shards: %s: the context passed to Open must not be canceled while the dataset is being read: %w",
			r.Name, cause)
	}
	return mapped.ErrClosed
}
