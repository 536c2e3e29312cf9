package residency

import (
	"context"
	"errors"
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
	prepare func(chunk *mapped.Table, decoded bool, mappedBytes int64)
	stopped chan struct{} // closed when run returns

	open        map[int]*openChunk
	mappedBytes int64 // of the open chunks

	requests []*request         // that have no answer yet, sorted by step
	loading  map[int][]*request // chunks that have room but aren't open yet, and who waits for them
	queue    []int              // chunks in loading that wait for a worker
	failed   map[int]bool       // chunks whose last load failed; they aren't prefetched
	jobs     int                // goroutines that will send to finished
	finished chan func()

	// The estimated and the true sizes of all chunks that were loaded.
	estimated, measured int64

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

// The manager polls the account to learn whether other tables need room. It polls quickly for
// quickPeriod after any table has lacked room.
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
		rows:   mapped.NewParts(rows),
		refs:   make([]atomic.Int32, len(rows)),
		moved:  make(chan struct{}, 1),
		calls:  make(chan func(*manager)),
	}
	r.whole.Store(cfg.Whole)
	r.Whole = nil // so that it can be freed after eviction
	r.ctx, r.cancel = context.WithCancel(ctx)
	return &manager{
		readers:  r,
		stopped:  make(chan struct{}),
		open:     map[int]*openChunk{},
		loading:  map[int][]*request{},
		failed:   map[int]bool{},
		finished: make(chan func()),
		eviction: eviction{overBudget: cfg.OverBudget},
	}
}

// run handles events until the table's context ends. It then fails all requests, and waits for
// its jobs.
func (m *manager) run() {
	defer close(m.stopped)
	tick := time.NewTimer(slowTick)
	defer tick.Stop()
	for m.ctx.Err() == nil {
		select {
		case f := <-m.calls:
			f(m)
		case f := <-m.finished:
			m.jobs--
			f()
		case <-m.moved:
		case <-tick.C:
			m.advance()
			m.evictForOthers()
			tick.Reset(m.pollInterval())
		case <-m.ctx.Done():
			continue
		}
		m.work()
	}
	for len(m.requests) > 0 {
		m.answer(m.requests[0], mapped.ErrClosed)
	}
	for ; m.jobs > 0; m.jobs-- {
		f := <-m.finished
		f()
	}
}

func (m *manager) pollInterval() time.Duration {
	if time.Since(m.lastShortage) < quickPeriod {
		return quickTick
	}
	return slowTick
}

// work starts the loads that readers wait for, and then those that they will need.
func (m *manager) work() {
	m.advance()
	admitted := m.admit()
	m.loadQueued()
	if admitted {
		m.trim()
		if m.prefetch() {
			m.Account.Withdraw()
		}
	}
	m.reportRelease.Store(m.singlePass || m.overBudget || !admitted)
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
	m.schedule.close()
	if whole := m.whole.Load(); whole != nil {
		err = whole.Close()
	}
	for i, chunk := range m.open {
		m.refs[i].Add(-isOpen)
		err = errors.Join(err, m.unmap(i))
		if m.singlePass && chunk.decoded {
			m.Account.Release(m.Chunks[i].Dir, chunk.size, true)
		}
	}
	m.Account.Close()
	return err
}
