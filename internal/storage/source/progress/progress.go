// Package progress counts the bytes read while a dataset is opened or decoded, and reports progress during long
// waits. A task is one piece of that work, such as decoding a chunk.
package progress

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Progress is first reported once a wait has lasted for longWait, and then every reportInterval.
const longWait, reportInterval = time.Second, 250 * time.Millisecond

// Report is a snapshot of progress. See shards.Progress for the meaning of its fields.
type Report struct {
	Source      string
	Done, Parts int
	Rows        int
	Waiting     string

	Bytes, TotalBytes int64
	Elapsed           time.Duration
}

// Monitor reports progress while a caller is blocked, either on opening a table or on reading its rows.
type Monitor struct {
	onOpenProgress func(Report)
	onReadProgress func(p Report, over bool)
	bytesRead      atomic.Int64 // total bytes read since startTime

	mu            sync.Mutex
	last          Report
	isOpen        bool
	waiters       int
	waitReason    string // reason passed to the latest source.ReportWait call
	waitReported  bool   // whether onReadProgress has been called during the current wait
	timer         *time.Timer
	startTime     time.Time
	plannedBytes  int64 // expected total size of the current ForEach call, or 0
	finishedBytes int64 // total size of the tasks finished since startTime
	tasks         map[*task]bool
}

// task tracks the progress of one read operation, such as decoding a chunk.
type task struct {
	expectedBytes int64
	bytesRead     atomic.Int64
}

type (
	monitorKey struct{}
	taskKey    struct{}
)

// NewMonitor returns a Monitor, and a context whose reads it tracks. Progress is passed to onOpenProgress until
// MarkOpened is called, and to onReadProgress afterwards. The latter's second argument is true when a wait ends.
func NewMonitor(ctx context.Context, path string, onOpenProgress func(Report), onReadProgress func(Report, bool)) (context.Context, *Monitor) {
	m := &Monitor{onOpenProgress: onOpenProgress, onReadProgress: onReadProgress, last: Report{Source: path}, tasks: map[*task]bool{}}
	m.addWaiter(1)
	ctx = source.OnWait(ctx, func(why string) { m.withLock(func() { m.waitReason = why }) })
	return context.WithValue(source.WithByteCounter(ctx, &m.bytesRead), monitorKey{}, m), m
}

// MarkOpened records that the table is open. From then on, only waits for rows are reported.
func (m *Monitor) MarkOpened() {
	m.addWaiter(-1)
	m.withLock(func() { m.isOpen = true })
}

// Update reports p, with the byte counts filled in. It does nothing once the table is open.
func (m *Monitor) Update(p Report) {
	m.withLock(func() {
		if !m.isOpen {
			m.last = p
			m.report()
		}
	})
}

// withLock calls f while holding m.mu. It does nothing if m is nil.
func (m *Monitor) withLock(f func()) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		f()
	}
}

// addWaiter adds n to the number of blocked callers. The report timer runs while that number is positive.
func (m *Monitor) addWaiter(n int) {
	m.withLock(func() {
		m.waiters += n
		if m.waiters == n {
			m.restart(0)
			m.timer = time.AfterFunc(longWait, m.tick)
		} else if m.waiters == 0 {
			m.timer.Stop()
			if m.waitReported {
				m.onReadProgress(m.snapshot(), true)
			}
			m.waitReported = false
		}
	})
}

func (m *Monitor) tick() {
	m.withLock(func() {
		if m.waiters > 0 {
			m.report()
			m.timer.Reset(reportInterval)
		}
	})
}

// restart resets the start time and the byte counters. plannedBytes is the expected size of the upcoming work, or 0
// if unknown.
func (m *Monitor) restart(plannedBytes int64) {
	m.startTime = time.Now()
	m.plannedBytes = plannedBytes
	m.finishedBytes = 0
	m.last = Report{Source: m.last.Source}
	m.bytesRead.Store(0)
	for t := range m.tasks {
		t.expectedBytes -= min(t.expectedBytes, t.bytesRead.Swap(0))
	}
}

func (m *Monitor) report() {
	if !m.isOpen {
		m.onOpenProgress(m.snapshot())
	} else {
		m.waitReported = true
		m.onReadProgress(m.snapshot(), false)
	}
}

func (m *Monitor) snapshot() Report {
	p := m.last
	p.Waiting = cmp.Or(p.Waiting, m.waitReason)
	p.Parts = max(p.Parts, 1)
	p.Elapsed = time.Since(m.startTime)
	p.Bytes = m.finishedBytes
	p.TotalBytes = m.finishedBytes
	for t := range m.tasks {
		p.Bytes, p.TotalBytes = p.Bytes+min(t.expectedBytes, t.bytesRead.Load()), p.TotalBytes+t.expectedBytes
	}
	p.TotalBytes = max(p.TotalBytes, m.plannedBytes)
	if m.plannedBytes == 0 && len(m.tasks) == 0 {
		p.Bytes, p.TotalBytes = m.bytesRead.Load(), 0
	}
	return p
}

func monitorFromContext(ctx context.Context) *Monitor {
	m, _ := ctx.Value(monitorKey{}).(*Monitor)
	return m
}

// StartWait records that a reader is waiting for rows. The caller must call end when the wait is over.
func StartWait(ctx context.Context) (end func()) {
	m := monitorFromContext(ctx)
	m.addWaiter(1)
	return func() { m.addWaiter(-1) }
}

// StartTask registers a task that is expected to read about size bytes. Reads that use the returned context count
// toward the task until end is called. StartTask has no effect if ctx already belongs to a task.
func StartTask(ctx context.Context, size int64) (_ context.Context, end func()) {
	m, t := monitorFromContext(ctx), &task{expectedBytes: size}
	if ctx.Value(taskKey{}) != nil {
		return ctx, func() {}
	}
	m.withLock(func() { m.tasks[t] = true })
	return context.WithValue(source.WithByteCounter(ctx, &t.bytesRead), taskKey{}, t), func() {
		m.withLock(func() {
			delete(m.tasks, t)
			m.finishedBytes += t.expectedBytes
		})
	}
}

// ForEach calls f(ctx, i) in parallel for each i in [0, n), like parallel.Grow, and tracks the progress. size(i)
// estimates the number of bytes that call i reads.
func ForEach(ctx context.Context, n, workers int, spare parallel.GoroutineBudget, size func(i int) int64, f func(ctx context.Context, i int) error) error {
	m, total := monitorFromContext(ctx), int64(0)
	for i := range n {
		total += size(i)
	}
	m.withLock(func() { m.restart(total) })
	defer m.withLock(func() {
		if !m.isOpen && n > 0 {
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
