package residency

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// manager loads and evicts the chunks of a table. Its fields are owned by a single goroutine, which readers of open
// chunks never have to wait for. Its overhead is proportional to the number of chunks in use, not to the size of the
// dataset.
type manager struct {
	*sharedState
	// prepare is called for each loaded chunk before it is read. See mapped.Sparse.Opened.
	prepare       func(chunk *mapped.Table, decoded bool, mappedBytes int64)
	stopped       chan struct{} // closed when run returns
	lowOnMappings chan struct{} // signaled when the process is low on memory mappings

	open        map[int]*openChunk
	mappedBytes int64 // total mapped size of the open chunks

	requests []*request         // pending requests, sorted by step
	loading  map[int][]*request // waiting requests for each chunk that has reserved space but is not open yet
	queue    []int              // chunks in the loading map whose load has not started
	failed   map[int]bool       // chunks whose last load failed; they aren't prefetched
	jobs     int                // number of background goroutines that have yet to send on finished
	finished chan func()

	prefetchState
	evictionState
}

// openChunk is a chunk that is memory-mapped and available to readers.
type openChunk struct {
	*Mapping
	size    int64 // size on disk, in bytes
	decoded bool  // whether this table decoded the chunk, rather than finding it in the cache
	serial  int64 // increases in the order in which chunks are opened
}

// A failed reservation of cache space is retried with a delay that starts at minRetryDelay. For a blocked reader, the
// delay grows to at most maxRetryDelay. For a prefetch, retries stop after prefetchRetryPeriod.
const (
	maxRetryDelay       = 50 * time.Millisecond
	minRetryDelay       = 4 * time.Millisecond
	prefetchRetryPeriod = 2 * time.Second
)

// newManager returns a manager with no open chunks. The caller must set its prepare field, and then call run in a new
// goroutine.
func newManager(ctx context.Context, cfg Config) *manager {
	rows := make([]int, len(cfg.Chunks))
	for i, chunk := range cfg.Chunks {
		rows[i] = chunk.Rows
	}
	r := &sharedState{
		Config:  cfg,
		openCtx: ctx,
		rows:    mapped.NewSubtables(rows),
		refs:    make([]atomic.Int32, len(rows)),
		wake:    make(chan struct{}, 1),
		calls:   make(chan func(*manager)),
	}
	r.combined.Store(cfg.Whole)
	r.Whole = nil // drop this reference, so that the mapping can be garbage collected after eviction
	r.ctx, r.cancel = context.WithCancel(ctx)
	m := &manager{
		lowOnMappings: make(chan struct{}, 1),
		sharedState:   r,
		stopped:       make(chan struct{}),
		open:          map[int]*openChunk{},
		loading:       map[int][]*request{},
		failed:        map[int]bool{},
		finished:      make(chan func()),
		evictionState: evictionState{overBudget: cfg.OverBudget},
	}
	cfg.Pipeline.add(m)
	cfg.Process.tables.Store(m, true)
	return m
}

// run is the manager's event loop. When the table's context is canceled, it fails all pending requests, and waits for
// the background jobs to finish.
func (m *manager) run() {
	defer close(m.stopped)
	retry := time.NewTimer(0) // the cache may be over its budget already
	defer retry.Stop()
	for m.ctx.Err() == nil {
		select {
		case f := <-m.calls:
			f(m)
		case f := <-m.finished:
			m.jobs--
			f()
		case <-m.wake:
		case <-retry.C:
		case <-m.lowOnMappings:
			m.advance()
			m.limitMappings(m.softMappingLimit(), m.lastPrefetchedStep())
		case <-m.Account.Demanded():
			m.advance()
			if !m.evictForOtherTables() {
				continue // dispatch could demand space in turn, and the tables would keep waking each other
			}
		case <-m.ctx.Done():
			continue
		}
		m.dispatch()
		if delay, ok := m.retryDelay(); ok {
			retry.Reset(delay)
		} else {
			retry.Stop()
		}
	}
	for len(m.requests) > 0 {
		m.reply(m.requests[0], m.shutdownError())
	}
	for ; m.jobs > 0; m.jobs-- {
		f := <-m.finished
		f()
	}
}

// retryDelay returns how long the event loop should wait before retrying blocked work. ok is false if there is
// nothing to retry.
func (m *manager) retryDelay() (delay time.Duration, ok bool) {
	switch {
	case !m.waitingSince.IsZero():
		return min(maxRetryDelay, minRetryDelay+time.Since(m.waitingSince)/16), true
	case m.shouldRetryPrefetch():
		return minRetryDelay + time.Since(m.noSpaceSince)/2, true
	case len(m.queue) > 0 && m.jobs == 0: // the loads of other tables may hang
		return stallTimeout / 10, true
	}
	return m.Pipeline.takePrefetchPause(m)
}

// dispatch starts loading the chunks that readers are waiting for, and then prefetches the chunks that they will need
// next.
func (m *manager) dispatch() {
	m.advance()
	admitted := m.admit()
	m.Pipeline.setStarting(m, !m.hasServedStep && slices.ContainsFunc(m.requests, (*request).readsStep))
	m.loadQueued()
	if admitted {
		m.enforceLimits()
		m.recordPrefetch(m.prefetch())
		if !m.shouldRetryPrefetch() {
			m.Account.Withdraw()
		}
	}
	m.reportRelease.Store(m.singleEpoch || m.overBudget || !admitted)
}

// startJob runs job in a new goroutine. When job returns, finish is called on the manager's goroutine.
func (m *manager) startJob(job, finish func()) {
	m.jobs++
	go func() {
		job()
		m.finished <- finish
	}()
}

func (m *manager) allOpen() bool { return len(m.open) == len(m.Chunks) }

// close waits for run to return, and then closes all chunks and the cache account. The context must already be
// canceled, and no chunk may be in use.
func (m *manager) close() (err error) {
	<-m.stopped
	m.Pipeline.remove(m)
	m.Process.tables.Delete(m)
	if m.hasServedStep {
		m.Pipeline.activeTables.Add(-1)
	}
	m.schedule.close()
	if whole := m.combined.Load(); whole != nil {
		err = whole.Close()
	}
	for i, chunk := range m.open {
		m.refs[i].Add(-openFlag)
		err = errors.Join(err, m.unmap(i))
		if m.singleEpoch && chunk.decoded {
			m.Account.Release(m.Chunks[i].Dir, chunk.size, true)
		}
	}
	m.Account.Close()
	return err
}
