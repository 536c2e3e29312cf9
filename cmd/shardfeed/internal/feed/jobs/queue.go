package jobs

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Loop is the worker number of the Loader's own process, if that runs the transform.
const Loop = -1

// Queue gives jobs to workers, the oldest first. If a worker ends, its job waits for another.
// The zero Queue is ready to use.
type Queue struct {
	spent, computing atomic.Int64 // the sums of Result.Seconds and Result.Computing, in nanoseconds

	mu      sync.Mutex
	waiting []*job
	running []*job
	added   chan struct{}           // is closed when waiting grows
	crew    context.Context         // ends when the current workers are dismissed
	dismiss context.CancelFunc      // ends crew
	healthy context.Context         // ends when a worker ends without being dismissed
	fail    context.CancelCauseFunc // ends healthy, with an *EndedError
}

// job is a job that is waiting or running.
type job struct {
	ctx     context.Context
	message [][]byte
	doing   string // names the transform and the file
	isTrial bool
	worker  int         // that runs it
	result  chan []byte // has room for the result
}

// EndedError reports that a worker has ended.
type EndedError struct {
	Doing string // names its job, or is "" if it had none
}

// Error says that a worker has ended.
func (e *EndedError) Error() string {
	return "feed: a stream transform worker exited unexpectedly"
}

// Watch returns a context that also ends when a worker does. Pass errors through [Cause].
func (q *Queue) Watch(ctx context.Context) (_ context.Context, stop func()) {
	q.mu.Lock()
	healthy := q.healthy
	q.mu.Unlock()
	if healthy == nil {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	detach := context.AfterFunc(healthy, func() { cancel(context.Cause(healthy)) })
	return ctx, func() {
		detach()
		cancel(nil)
	}
}

// Cause returns an *EndedError if a worker's end has cancelled ctx, which comes from [Queue.Watch]. Otherwise, and
// if err is nil, it returns err.
func Cause(ctx context.Context, err error) error {
	if ended, ok := errors.AsType[*EndedError](context.Cause(ctx)); ok && err != nil {
		return ended
	}
	return err
}

// Time returns how long the workers have taken for all jobs, and for how much of that they have needed a core.
func (q *Queue) Time() (spent, computing time.Duration) {
	return time.Duration(q.spent.Load()), time.Duration(q.computing.Load())
}

// Waiting names the oldest job that isn't done, or returns "".
func (q *Queue) Waiting() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.running) > 0:
		return q.running[0].doing
	case len(q.waiting) > 0:
		return "a worker to start " + q.waiting[0].doing
	}
	return ""
}

// RunsInLoop reports whether the [Loop] has a job.
func (q *Queue) RunsInLoop() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.running, func(j *job) bool { return j.worker == Loop })
}

// do waits until a worker has done a job, and returns the result.
func (q *Queue) do(ctx context.Context, doing string, message ...[]byte) ([]byte, error) {
	j := &job{ctx: ctx, message: message, doing: doing, isTrial: isTrial(ctx), result: make(chan []byte, 1)}
	q.add(j, false)
	select {
	case result := <-j.result:
		return result, nil
	case <-ctx.Done():
		q.mu.Lock()
		defer q.mu.Unlock()
		q.waiting = without(q.waiting, j)
		return nil, context.Cause(ctx)
	}
}

func without(jobs []*job, j *job) []*job {
	return slices.DeleteFunc(jobs, func(other *job) bool { return other == j })
}

// add queues a job: at the end, or at the front if a worker had already begun it.
func (q *Queue) add(j *job, again bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = without(q.running, j)
	switch {
	case j.ctx.Err() != nil:
		return
	case again:
		q.waiting = slices.Insert(q.waiting, 0, j)
	default:
		q.waiting = append(q.waiting, j)
	}
	if q.added != nil {
		close(q.added)
		q.added = nil
	}
}

// take returns the oldest job for a worker. If there is none, it returns a channel that is closed when there may be one.
// Trial jobs go to one worker, since each that gets one starts a process for them.
func (q *Queue) take(worker int) (*job, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.waiting, func(j *job) bool { return worker <= 0 || !j.isTrial })
	if i < 0 {
		if q.added == nil {
			q.added = make(chan struct{})
		}
		return nil, q.added
	}
	j := q.waiting[i]
	j.worker = worker
	q.waiting = slices.Delete(q.waiting, i, i+1)
	q.running = append(q.running, j)
	return j, nil
}

func (q *Queue) finish(j *job, result []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = without(q.running, j)
	j.result <- result
}

// Enlist adds a worker, and returns the function that gives it jobs until it ends or is dismissed.
// That function reads results from the socket, sends jobs with send, and closes the socket.
//
// Worker 0 and the [Loop] dismiss all earlier workers.
func (q *Queue) Enlist(ctx context.Context, number int, socket io.ReadCloser, send func(job ...[]byte)) (serve func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if number <= 0 || q.crew == nil {
		if q.crew != nil {
			q.dismiss()
		}
		q.crew, q.dismiss = context.WithCancel(ctx)
		if q.healthy == nil || q.healthy.Err() != nil {
			q.healthy, q.fail = context.WithCancelCause(context.Background())
		}
	}
	crew := q.crew
	return func() {
		left := q.serve(crew, number, socket, send)
		if number != Loop { // the loop closes its socket after an interrupt, which is no failure
			q.ended(crew, left)
		}
		if left != nil {
			q.add(left, true)
		}
	}
}

// ended dismisses the other workers after one has ended, and cancels the contexts from Watch.
func (q *Queue) ended(crew context.Context, j *job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if crew.Err() != nil {
		return
	}
	ended := new(EndedError)
	if j != nil {
		ended.Doing = j.doing
	}
	q.fail(ended)
	q.dismiss()
}

// serve sends a job for each result, until the socket is closed or ctx ends. It returns the worker's
// unfinished job, or nil.
func (q *Queue) serve(ctx context.Context, worker int, socket io.ReadCloser, send func(...[]byte)) (j *job) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { socket.Close() })
	results := make(chan []byte)
	go func() { // it also notices the end of a worker that waits for a job
		defer close(results)
		defer cancel()
		for {
			result, err := readResult(socket)
			if err != nil {
				return
			}
			results <- result
		}
	}()
	for result := range results {
		if j != nil {
			q.finish(j, result)
		}
		if j = q.next(ctx, worker); j != nil {
			send(j.message...)
		}
	}
	return j
}

// next waits for a job. It returns nil if ctx ends first.
func (q *Queue) next(ctx context.Context, worker int) *job {
	for ctx.Err() == nil {
		j, added := q.take(worker)
		if j != nil {
			return j
		}
		select {
		case <-added:
		case <-ctx.Done():
		}
	}
	return nil
}
