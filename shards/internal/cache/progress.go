package cache

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A wait is reported from this length on, and then at this interval.
const longWait, reportInterval = time.Second, 250 * time.Millisecond

// Monitor counts the bytes that the work on a data set reads, and reports them while somebody waits:
// first for the table, and later for its rows.
type Monitor struct {
	opening func(Progress)
	reading func(p Progress, over bool)
	read    atomic.Int64 // all bytes since began

	mu       sync.Mutex
	last     Progress
	open     bool
	waiters  int
	reported bool // whether reading knows of this wait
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
func NewMonitor(ctx context.Context, path string, opening func(Progress), reading func(Progress, bool)) (context.Context, *Monitor) {
	m := &Monitor{opening: opening, reading: reading, last: Progress{Source: path}, tasks: map[*task]bool{}}
	m.addWaiter(1)
	return context.WithValue(source.Counting(ctx, &m.read), monitorKey{}, m), m
}

// Opened ends the calls of the hook opening.
func (m *Monitor) Opened() {
	m.addWaiter(-1)
	m.locked(func() { m.open = true })
}

// Report passes on the parts and rows, with the bytes.
func (m *Monitor) Report(p Progress) {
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
		if m.waiters += n; m.waiters == n {
			m.restart(0)
			m.timer = time.AfterFunc(longWait, m.tick)
		} else if m.waiters == 0 {
			if m.timer.Stop(); m.reported {
				m.reading(m.progress(), true)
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
	m.began, m.planned, m.ended, m.last = time.Now(), planned, 0, Progress{Source: m.last.Source}
	m.read.Store(0)
	for t := range m.tasks {
		t.size -= min(t.size, t.read.Swap(0))
	}
}

func (m *Monitor) report() {
	if !m.open {
		m.opening(m.progress())
	} else {
		m.reported = true
		m.reading(m.progress(), false)
	}
}

func (m *Monitor) progress() Progress {
	p := m.last
	p.Parts, p.Elapsed, p.Bytes, p.TotalBytes = max(p.Parts, 1), time.Since(m.began), m.ended, m.ended
	for t := range m.tasks {
		p.Bytes, p.TotalBytes = p.Bytes+min(t.size, t.read.Load()), p.TotalBytes+t.size
	}
	if p.TotalBytes = max(p.TotalBytes, m.planned); m.planned == 0 && len(m.tasks) == 0 {
		p.Bytes, p.TotalBytes = m.read.Load(), 0
	}
	return p
}

func monitorOf(ctx context.Context) *Monitor {
	m, _ := ctx.Value(monitorKey{}).(*Monitor)
	return m
}

// startWait notes that a reader waits for parts.
func startWait(ctx context.Context) (end func()) {
	m := monitorOf(ctx)
	m.addWaiter(1)
	return func() { m.addWaiter(-1) }
}

// startTask counts what is read with the context as a task of about size bytes, unless it belongs
// to a task already.
func startTask(ctx context.Context, size int64) (_ context.Context, end func()) {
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

// forEachTask is parallel.For for tasks that read about size(i) bytes each.
func forEachTask(ctx context.Context, n, workers int, size func(i int) int64, f func(ctx context.Context, i int) error) error {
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
	return parallel.For(ctx, n, workers, func(ctx context.Context, i int) error {
		ctx, end := startTask(ctx, size(i))
		defer end()
		return f(ctx, i)
	})
}

// inputOf returns about how many bytes some parts take from their files.
func inputOf(parts ...format.Part) (n int64) {
	for _, p := range parts {
		n += cmp.Or(p.Input, p.Bytes-p.Skipped)
	}
	return n
}
