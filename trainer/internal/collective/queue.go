package collective

import (
	"errors"
	"slices"
	"sync"
)

// ErrClosed is returned by Start after the queue has been closed.
var ErrClosed = errors.New("the process group is closed")

// Queue runs a rank's collective operations one at a time, in the order in which they were started. There is no
// background goroutine: operations run in the goroutine that calls Wait. After the first error, all later operations
// fail with that error.
type Queue[C any] struct {
	run    func(c C, seq uint64) error
	failed chan struct{} // closed once err is set

	mu       sync.Mutex
	changed  sync.Cond // signaled when an operation finishes or the queue fails
	waiting  []C       // operations that are queued but not yet running
	started  uint64
	finished uint64 // number of operations that have completed successfully
	running  bool
	closed   bool
	err      error
	reported bool // whether a caller has seen err
}

// NewQueue returns an empty queue that calls run to execute each operation. seq is the operation's sequence number,
// starting at 1.
func NewQueue[C any](run func(c C, seq uint64) error) *Queue[C] {
	q := &Queue[C]{run: run, failed: make(chan struct{})}
	q.changed.L = &q.mu
	return q
}

// Start adds an operation to the queue and returns its sequence number, to be passed to Wait.
func (q *Queue[C]) Start(c C) (seq uint64, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return 0, ErrClosed
	case q.err != nil:
		return 0, q.reportErr()
	}
	q.started++
	q.waiting = append(q.waiting, c)
	return q.started, nil
}

// LastStarted returns the sequence number of the latest operation, or 0 if there has been none.
func (q *Queue[C]) LastStarted() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.started
}

// Wait blocks until the operation with sequence number seq completes. If no other goroutine is running operations,
// the caller runs them. When Wait returns an error, no operation is still running.
func (q *Queue[C]) Wait(seq uint64) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.finished < seq && (q.err == nil || q.running) {
		if q.running {
			q.changed.Wait()
		} else {
			q.runNext()
		}
	}
	if q.finished < seq {
		return q.reportErr()
	}
	return nil
}

// runNext runs the oldest queued operation. The caller must hold q.mu, which is released while the operation runs.
func (q *Queue[C]) runNext() {
	c, seq := q.waiting[0], q.finished+1
	q.waiting = slices.Delete(q.waiting, 0, 1)
	q.running = true
	q.mu.Unlock()
	err := q.run(c, seq)
	q.mu.Lock()
	q.running = false
	if err == nil {
		q.finished++
	} else {
		q.fail(err)
	}
	q.changed.Broadcast()
}

// Fail makes all unfinished and later operations fail with err. It reports
// whether err is the first error.
func (q *Queue[C]) Fail(err error) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.fail(err)
}

func (q *Queue[C]) fail(err error) bool {
	if q.err != nil || err == nil {
		return false
	}
	q.err = err
	close(q.failed)
	q.changed.Broadcast()
	return true
}

// Failed returns a channel that is closed after the first error.
func (q *Queue[C]) Failed() <-chan struct{} { return q.failed }

// Err returns the queue's first error, or nil, and marks the error as reported.
func (q *Queue[C]) Err() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.reportErr()
}

// PeekErr is like Err, but does not mark the error as reported.
func (q *Queue[C]) PeekErr() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.err
}

// UnreportedErr returns the queue's first error if no other call has returned it yet, and nil otherwise.
func (q *Queue[C]) UnreportedErr() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.reported {
		return nil
	}
	return q.reportErr()
}

// reportErr returns q.err and records that a caller has seen it.
func (q *Queue[C]) reportErr() error {
	q.reported = q.reported || q.err != nil
	return q.err
}

// Close makes Start fail from now on. It returns the number of operations that
// have neither finished nor failed, and whether this is the first Close.
func (q *Queue[C]) Close() (unfinished int, first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	first = !q.closed
	q.closed = true
	if q.err == nil {
		unfinished = int(q.started - q.finished)
	}
	return unfinished, first
}

// Closed reports whether Close was called.
func (q *Queue[C]) Closed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

// WaitIdle blocks until no operation is running.
func (q *Queue[C]) WaitIdle() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.running {
		q.changed.Wait()
	}
}
