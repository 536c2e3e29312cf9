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

// Loop is the number of a worker that is the loop itself.
const Loop = -1

// Queue gives jobs to workers, the oldest first. A job outlasts its worker: it waits for the next.
// The zero Queue is ready to use.
type Queue struct {
	spent atomic.Int64 // nanoseconds

	mu      sync.Mutex
	waiting []*job
	running []*job
	added   chan struct{} // is closed when waiting grows
	crew    context.Context
	dismiss context.CancelFunc // ends the crew: the workers that were started together
	healthy context.Context
	fail    context.CancelCauseFunc // ends healthy, with an *EndedError
}

// job is a job on its way.
type job struct {
	ctx     context.Context
	message [][]byte
	doing   string      // names the transform and the file
	result  chan []byte // has room for the result
}

// EndedError reports that a worker has ended.
type EndedError struct {
	Doing string // names its job, or is "" if it had none
}

func (e *EndedError) Error() string { return "feed: a worker of a stream's transform has ended" }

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

// Cause returns an *EndedError in place of err if that has ended a context from [Queue.Watch].
func Cause(ctx context.Context, err error) error {
	if ended, ok := errors.AsType[*EndedError](context.Cause(ctx)); ok && err != nil {
		return ended
	}
	return err
}

// Time returns how long the workers have taken for all jobs.
func (q *Queue) Time() time.Duration { return time.Duration(q.spent.Load()) }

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

// do waits until a worker has done a job, and returns the result.
func (q *Queue) do(ctx context.Context, doing string, message ...[]byte) ([]byte, error) {
	j := &job{ctx: ctx, message: message, doing: doing, result: make(chan []byte, 1)}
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

// add lets a job wait. One that a worker has begun before comes first.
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

// take returns the oldest job. If there is none, it returns a channel that is closed when there may be one.
func (q *Queue) take() (*job, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		if q.added == nil {
			q.added = make(chan struct{})
		}
		return nil, q.added
	}
	j := q.waiting[0]
	q.waiting = slices.Delete(q.waiting, 0, 1)
	q.running = append(q.running, j)
	return j, nil
}

func (q *Queue) finish(j *job, result []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = without(q.running, j)
	j.result <- result
}

// Worker is the socket of a process that does jobs.
type Worker struct {
	// Socket has the requests.
	Socket io.ReadCloser
	// Send answers a request with a job.
	Send func(message ...[]byte)
	// Reach blocks until a goal is reached, and Reached answers the request that has it.
	Reach   func(context.Context, Goal) error
	Reached func(error)
}

// Enlist adds a worker, and returns the function that gives it jobs until it ends or is dismissed.
// Worker 0 and the [Loop] dismiss all earlier workers.
func (q *Queue) Enlist(ctx context.Context, number int, w Worker) (serve func()) {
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
	s := &shift{Worker: w, queue: q}
	crew := q.crew
	return func() {
		s.serve(crew)
		if number != Loop { // which closes its socket if it is interrupted
			q.ended(crew, s.job)
		}
		if s.job != nil {
			q.add(s.job, true)
		}
	}
}

// ended dismisses the other workers after one has ended, and tells those who wait.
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

// shift is the state of one worker.
type shift struct {
	Worker
	queue   *Queue
	job     *job       // that the worker has
	reached chan error // of the goal, or nil
}

type request struct {
	goal   Goal
	result []byte
}

// serve answers requests until the socket is closed or ctx ends.
func (s *shift) serve(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { s.Socket.Close() })
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	requests := make(chan request)
	running.Go(func() { // it also notices the end of a worker that waits for a job
		defer cancel()
		for {
			goal, result, err := readRequest(s.Socket)
			if err != nil {
				return
			}
			select {
			case requests <- request{goal, result}:
			case <-ctx.Done():
				return
			}
		}
	})
	for {
		var r request
		select {
		case r = <-requests:
		case <-ctx.Done():
			return
		}
		if s.job != nil {
			s.queue.finish(s.job, r.result)
			s.job = nil
		}
		if r.goal.Kind != NoGoal && s.reached == nil {
			reached := make(chan error, 1)
			s.reached = reached
			running.Go(func() { reached <- s.Reach(ctx, r.goal) })
		}
		s.answer(ctx)
	}
}

// answer sends the next job, unless the goal is reached first.
func (s *shift) answer(ctx context.Context) {
	for ctx.Err() == nil {
		var added <-chan struct{}
		if len(s.reached) == 0 {
			if s.job, added = s.queue.take(); s.job != nil {
				s.Send(s.job.message...)
				return
			}
		}
		select {
		case err := <-s.reached:
			s.reached = nil
			s.Reached(err)
			return
		case <-added:
		case <-ctx.Done():
		}
	}
}
