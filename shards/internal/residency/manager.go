package residency

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// manager opens and closes the chunks of a table. One goroutine owns its fields, so readers of
// open chunks never wait for it. Its work grows with the chunks that are used, not with those
// that exist.
type manager struct {
	*readers
	// prepare is called for each chunk before it is read: see mapped.Sparse.Opened.
	prepare       func(chunk *mapped.Table, decoded bool, mappedBytes int64)
	stopped       chan struct{} // closed when run returns
	mappingsShort chan struct{} // another table asks this one to unmap chunks

	open        map[int]*openChunk
	mappedBytes int64 // of the open chunks

	requests []*request         // that have no answer yet, sorted by step
	loading  map[int][]*request // chunks that have room but aren't open yet, and who waits for them
	queue    []int              // chunks in loading that wait for a worker
	failed   map[int]bool       // chunks whose last load failed; they aren't prefetched
	jobs     int                // goroutines that will send to finished
	finished chan func()

	prefetching
	eviction
}

// openChunk is a chunk that readers can take.
type openChunk struct {
	*Mapping
	size    int64 // on disk
	decoded bool  // whether it was decoded for this table, and not found in the cache
	serial  int64 // is larger for chunks that were opened later
}

// A manager that was refused room asks again, at first after quickTick. It does so at least each
// slowTick for a reader, and for quickPeriod for a prefetch.
const (
	slowTick    = 50 * time.Millisecond
	quickTick   = 4 * time.Millisecond
	quickPeriod = 2 * time.Second
)

// newManager returns a manager without open chunks. The caller sets prepare, and starts run.
func newManager(ctx context.Context, cfg Config) *manager {
	rows := make([]int, len(cfg.Chunks))
	for i, chunk := range cfg.Chunks {
		rows[i] = chunk.Rows
	}
	r := &readers{
		Config: cfg,
		opened: ctx,
		rows:   mapped.NewSubtables(rows),
		refs:   make([]atomic.Int32, len(rows)),
		wake:   make(chan struct{}, 1),
		calls:  make(chan func(*manager)),
	}
	r.whole.Store(cfg.Whole)
	r.Whole = nil // so that it can be freed after eviction
	r.ctx, r.cancel = context.WithCancel(ctx)
	m := &manager{
		mappingsShort: make(chan struct{}, 1),
		readers:       r,
		stopped:       make(chan struct{}),
		open:          map[int]*openChunk{},
		loading:       map[int][]*request{},
		failed:        map[int]bool{},
		finished:      make(chan func()),
		eviction:      eviction{overBudget: cfg.OverBudget},
	}
	cfg.Pipeline.add(m)
	cfg.Process.tables.Store(m, true)
	return m
}

// run handles events until the table's context ends. It then fails all requests, and waits for
// its jobs.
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
		case <-m.mappingsShort:
			m.advance()
			m.limitMappings(m.sharedMappings(), m.lastPrefetched())
		case <-m.Account.Demanded():
			m.advance()
			if !m.evictForOthers() {
				continue // work could ask for room in turn, and the tables would never rest
			}
		case <-m.ctx.Done():
			continue
		}
		m.work()
		if delay, ok := m.retryDelay(); ok {
			retry.Reset(delay)
		} else {
			retry.Stop()
		}
	}
	for len(m.requests) > 0 {
		m.answer(m.requests[0], m.whyStopped())
	}
	for ; m.jobs > 0; m.jobs-- {
		f := <-m.finished
		f()
	}
}

// retryDelay returns when to work again if no event comes. ok is false if there is no need to.
func (m *manager) retryDelay() (delay time.Duration, ok bool) {
	switch {
	case !m.waitingSince.IsZero():
		return min(slowTick, quickTick+time.Since(m.waitingSince)/16), true
	case m.retriesPrefetch():
		return quickTick + time.Since(m.refusedSince)/2, true
	case len(m.queue) > 0 && m.jobs == 0: // the loads of other tables may hang
		return patience / 10, true
	}
	return m.Pipeline.pauseOf(m)
}

// work starts the loads that readers wait for, and then those that they will need.
func (m *manager) work() {
	m.advance()
	admitted := m.admit()
	m.Pipeline.setStarting(m, !m.served && slices.ContainsFunc(m.requests, (*request).readsStep))
	m.loadQueued()
	if admitted {
		m.trim()
		m.recordPrefetch(m.prefetch())
		if !m.retriesPrefetch() {
			m.Account.Withdraw()
		}
	}
	m.reportRelease.Store(m.singleEpoch || m.overBudget || !admitted)
}

// start runs job in a new goroutine, and then finish in the manager's goroutine.
func (m *manager) start(job, finish func()) {
	m.jobs++
	go func() {
		job()
		m.finished <- finish
	}()
}

func (m *manager) allOpen() bool { return len(m.open) == len(m.Chunks) }

// close waits until run has returned, and closes all chunks and the account. The caller has
// cancelled the context, and no chunk is being read.
func (m *manager) close() (err error) {
	<-m.stopped
	m.Pipeline.remove(m)
	m.Process.tables.Delete(m)
	if m.served {
		m.Pipeline.reading.Add(-1)
	}
	m.schedule.close()
	if whole := m.whole.Load(); whole != nil {
		err = whole.Close()
	}
	for i, chunk := range m.open {
		m.refs[i].Add(-isOpen)
		err = errors.Join(err, m.unmap(i))
		if m.singleEpoch && chunk.decoded {
			m.Account.Release(m.Chunks[i].Dir, chunk.size, true)
		}
	}
	m.Account.Close()
	return err
}
