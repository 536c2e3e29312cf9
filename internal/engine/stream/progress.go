package stream

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// stallReporter reports a stream's progress once per second while any goroutine is waiting for a row, so that a long
// wait does not look like a hang.
type stallReporter struct {
	source string
	report func(p storage.Progress, over bool) // the user's callback; over is true when the wait ends
	rows   atomic.Int64                        // the rows transformed since the wait began

	mu       sync.Mutex
	waiters  int
	began    time.Time
	timer    *time.Timer
	reported bool // whether the current wait has been reported
}

// begin records that a goroutine has started waiting for a row. The first waiter starts the progress timer.
func (s *stallReporter) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters++
	if s.waiters > 1 || s.report == nil {
		return
	}
	s.began = time.Now()
	s.rows.Store(0)
	if s.timer == nil {
		s.timer = time.AfterFunc(time.Second, s.tick)
	} else {
		s.timer.Reset(time.Second)
	}
}

// end records that a goroutine has stopped waiting for a row. The last waiter stops the timer and sends a final
// progress report if any were sent during the wait.
func (s *stallReporter) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters--
	if s.waiters > 0 || s.report == nil {
		return
	}
	s.timer.Stop()
	if s.reported {
		s.reported = false
		s.report(s.progress(), true)
	}
}

// tick reports progress and schedules the next report, as long as any goroutine is still waiting.
func (s *stallReporter) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiters > 0 {
		s.reported = true
		s.report(s.progress(), false)
		s.timer.Reset(time.Second)
	}
}

func (s *stallReporter) progress() storage.Progress {
	return storage.Progress{Source: s.source, Rows: int(s.rows.Load()), Elapsed: time.Since(s.began)}
}
