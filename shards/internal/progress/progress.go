// Package progress counts the bytes that work on a data set reads, and reports them during long waits.
package progress

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A wait is reported from this length on, and then at this interval.
const longWait, reportInterval = time.Second, 250 * time.Millisecond

// Report is shards.Progress.
type Report struct {
	Source      string
	Done, Parts int
	Rows        int
	Waiting     string

	Bytes, TotalBytes int64
	Elapsed           time.Duration
}

// Monitor reports the progress while a caller waits: first for the table, and later for its rows.
type Monitor struct {
	opening func(Report)
	reading func(p Report, over bool)
	read    atomic.Int64 // all bytes since began

	mu       sync.Mutex
	last     Report
	open     bool
	waiters  int
	why      string // of the latest source.ReportWait
	reported bool   // whether reading knows of this wait
	timer    *time.Timer
	began    time.Time
	planned  int64 // the bytes of the current pass, or 0
	ended    int64 // the bytes of tasks that have ended since began
	tasks    map[*task]bool
}

// task is the reading of a part.
type task struct {
	size int64
	read atomic.Int64
}

type (
	monitorKey struct{}
	taskKey    struct{}
)

// NewMonitor returns a monitor for the work that gets the context. Call Opened
// when the table is open.
func NewMonitor(ctx context.Context, path string, opening func(Report), reading func(Report, bool)) (context.Context, *Monitor) {
	m := &Monitor{opening: opening, reading: reading, last: Report{Source: path}, tasks: map[*task]bool{}}
	m.addWaiter(1)
	ctx = source.OnWait(ctx, func(why string) { m.locked(func() { m.why = why }) })
	return context.WithValue(source.Counting(ctx, &m.read), monitorKey{}, m), m
}

// Opened ends the calls of the hook opening.
func (m *Monitor) Opened() {
	m.addWaiter(-1)
	m.locked(func() { m.open = true })
}

// Update passes on the parts and rows, with the bytes.
func (m *Monitor) Update(p Report) {
	m.locked(func() {
		if !m.open {
			m.last = p
			m.report()
		}
	})
}

// locked does nothing if m is nil.
func (m *Monitor) locked(f func()) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		f()
	}
}

func (m *Monitor) addWaiter(n int) {
	m.locked(func() {
		m.waiters += n
		if m.waiters == n {
			m.restart(0)
			m.timer = time.AfterFunc(longWait, m.tick)
		} else if m.waiters == 0 {
			m.timer.Stop()
			if m.reported {
				m.reading(m.current(), true)
			}
			m.reported = false
		}
	})
}

func (m *Monitor) tick() {
	m.locked(func() {
		if m.waiters > 0 {
			m.report()
			m.timer.Reset(reportInterval)
		}
	})
}

// restart counts from now on.
func (m *Monitor) restart(planned int64) {
	m.began = time.Now()
	m.planned = planned
	m.ended = 0
	m.last = Report{Source: m.last.Source}
	m.read.Store(0)
	for t := range m.tasks {
		t.size -= min(t.size, t.read.Swap(0))
	}
}

func (m *Monitor) report() {
	if !m.open {
		m.opening(m.current())
	} else {
		m.reported = true
		m.reading(m.current(), false)
	}
}

func (m *Monitor) current() Report {
	p := m.last
	p.Waiting = cmp.Or(p.Waiting, m.why)
	p.Parts = max(p.Parts, 1)
	p.Elapsed = time.Since(m.began)
	p.Bytes = m.ended
	p.TotalBytes = m.ended
	for t := range m.tasks {
		p.Bytes, p.TotalBytes = p.Bytes+min(t.size, t.read.Load()), p.TotalBytes+t.size
	}
	p.TotalBytes = max(p.TotalBytes, m.planned)
	if m.planned == 0 && len(m.tasks) == 0 {
		p.Bytes, p.TotalBytes = m.read.Load(), 0
	}
	return p
}

func monitorOf(ctx context.Context) *Monitor {
	m, _ := ctx.Value(monitorKey{}).(*Monitor)
	return m
}

// StartWait records that a reader waits for rows.
func StartWait(ctx context.Context) (end func()) {
	m := monitorOf(ctx)
	m.addWaiter(1)
	return func() { m.addWaiter(-1) }
}

// StartTask counts what is read with the context as a task of about size bytes, unless it belongs
// to a task already.
func StartTask(ctx context.Context, size int64) (_ context.Context, end func()) {
	m, t := monitorOf(ctx), &task{size: size}
	if ctx.Value(taskKey{}) != nil {
		return ctx, func() {}
	}
	m.locked(func() { m.tasks[t] = true })
	return context.WithValue(source.Counting(ctx, &t.read), taskKey{}, t), func() {
		m.locked(func() {
			delete(m.tasks, t)
			m.ended += t.size
		})
	}
}

// ForEach is parallel.Grow for tasks that read about size(i) bytes each.
func ForEach(ctx context.Context, n, workers int, spare parallel.Spare, size func(i int) int64, f func(ctx context.Context, i int) error) error {
	m, total := monitorOf(ctx), int64(0)
	for i := range n {
		total += size(i)
	}
	m.locked(func() { m.restart(total) })
	defer m.locked(func() {
		if !m.open && n > 0 {
			m.report()
		}
		m.restart(0)
	})
	return parallel.Grow(ctx, n, workers, spare, func(ctx context.Context, i int) error {
		ctx, end := StartTask(ctx, size(i))
		defer end()
		return f(ctx, i)
	})
}
