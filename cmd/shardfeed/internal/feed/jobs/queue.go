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

// MainProcess is the worker ID that the main Python process uses when it runs the transform itself.
const MainProcess = -1

// Queue distributes jobs to workers in FIFO order. If a worker exits, its job is requeued. The zero Queue is ready to
// use.
type Queue struct {
	elapsedNanos, cpuNanos atomic.Int64 // the sums of Result.Seconds and Result.Computing, in nanoseconds

	mu        sync.Mutex
	waiting   []*job
	running   []*job
	jobAdded  chan struct{}           // closed when a job is added to waiting
	poolCtx   context.Context         // canceled when the current worker pool is shut down
	stopPool  context.CancelFunc      // cancels poolCtx
	healthCtx context.Context         // canceled when a worker exits unexpectedly
	fail      context.CancelCauseFunc // cancels healthCtx with a *WorkerExitError
}

// job is a transform call that is queued or running in a Python worker.
type job struct {
	ctx         context.Context
	message     [][]byte
	description string // identifies the transform and its input file in error messages
	isTrial     bool
	worker      int         // ID of the worker that is running the job
	result      chan []byte // receives the worker's result; buffered, so sending never blocks
}

// WorkerExitError reports that a worker exited unexpectedly.
type WorkerExitError struct {
	Job string // description of the job that the worker was running, or "" if it was idle
}

// Error implements the error interface.
func (e *WorkerExitError) Error() string {
	return "feed: a stream transform worker exited unexpectedly"
}

// Watch returns a child of ctx that is canceled if a worker exits unexpectedly. Use [Cause] to translate the
// resulting errors, and call stop when done.
func (q *Queue) Watch(ctx context.Context) (_ context.Context, stop func()) {
	q.mu.Lock()
	healthy := q.healthCtx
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

// Cause returns a *WorkerExitError if err is not nil and ctx was canceled because a worker exited. Otherwise, it
// returns err. ctx must come from [Queue.Watch].
func Cause(ctx context.Context, err error) error {
	if ended, ok := errors.AsType[*WorkerExitError](context.Cause(ctx)); ok && err != nil {
		return ended
	}
	return err
}

// TotalTime returns the total time that the workers have spent on jobs, and the part of it during which they needed a
// CPU core.
func (q *Queue) TotalTime() (spent, computing time.Duration) {
	return time.Duration(q.elapsedNanos.Load()), time.Duration(q.cpuNanos.Load())
}

// DescribePending describes the oldest unfinished job for a timeout message. It returns "" if there is none.
func (q *Queue) DescribePending() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.running) > 0:
		return q.running[0].description
	case len(q.waiting) > 0:
		return "a worker to start " + q.waiting[0].description
	}
	return ""
}

// IsMainProcessBusy reports whether the main Python process is currently running a job.
func (q *Queue) IsMainProcessBusy() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.running, func(j *job) bool { return j.worker == MainProcess })
}

// submitAndWait queues message as a job, and blocks until a worker returns the result or ctx is canceled. description
// identifies the job in error messages.
func (q *Queue) submitAndWait(ctx context.Context, description string, isTrial bool, message ...[]byte) ([]byte, error) {
	j := &job{ctx: ctx, message: message, description: description, isTrial: isTrial, result: make(chan []byte, 1)}
	q.enqueue(j, false)
	select {
	case result := <-j.result:
		return result, nil
	case <-ctx.Done():
		q.mu.Lock()
		defer q.mu.Unlock()
		q.waiting = removeJob(q.waiting, j)
		return nil, context.Cause(ctx)
	}
}

func removeJob(jobs []*job, j *job) []*job {
	return slices.DeleteFunc(jobs, func(other *job) bool { return other == j })
}

// enqueue adds j to the back of the queue, or to the front if isRetry is true, and wakes any idle workers. A canceled
// job is dropped.
func (q *Queue) enqueue(j *job, isRetry bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = removeJob(q.running, j)
	switch {
	case j.ctx.Err() != nil:
		return
	case isRetry:
		q.waiting = slices.Insert(q.waiting, 0, j)
	default:
		q.waiting = append(q.waiting, j)
	}
	if q.jobAdded != nil {
		close(q.jobAdded)
		q.jobAdded = nil
	}
}

// tryDequeue assigns the oldest eligible job to worker and returns it. If there is none, it returns a channel that is
// closed when a job is added. Trial jobs (see Job.Trial) go only to worker 0 or the main process, because every
// worker that runs one has to start an extra process.
func (q *Queue) tryDequeue(worker int) (*job, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.IndexFunc(q.waiting, func(j *job) bool { return worker <= 0 || !j.isTrial })
	if i < 0 {
		if q.jobAdded == nil {
			q.jobAdded = make(chan struct{})
		}
		return nil, q.jobAdded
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
	q.running = removeJob(q.running, j)
	j.result <- result
}

// Register adds a worker, and returns a function that serves it until it exits or is shut down. That function reads
// results from socket, sends jobs with send, and finally closes socket.
//
// Registering worker 0 or [MainProcess] shuts down all earlier workers.
func (q *Queue) Register(ctx context.Context, workerID int, socket io.ReadCloser, send func(job ...[]byte)) (serve func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if workerID <= 0 || q.poolCtx == nil {
		if q.poolCtx != nil {
			q.stopPool()
		}
		q.poolCtx, q.stopPool = context.WithCancel(ctx)
		if q.healthCtx == nil || q.healthCtx.Err() != nil {
			q.healthCtx, q.fail = context.WithCancelCause(context.Background())
		}
	}
	poolCtx := q.poolCtx
	return func() {
		unfinished := q.serve(poolCtx, workerID, socket, send)
		if workerID != MainProcess { // the main process closes its socket when interrupted, which is not a failure
			q.handleWorkerExit(poolCtx, unfinished)
		}
		if unfinished != nil {
			q.enqueue(unfinished, true)
		}
	}
}

// handleWorkerExit shuts down the remaining workers after one has exited, and cancels the contexts returned by Watch.
// j is the job that the worker was running, or nil. It does nothing if the worker's pool was already shut down.
func (q *Queue) handleWorkerExit(poolCtx context.Context, j *job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if poolCtx.Err() != nil {
		return
	}
	ended := new(WorkerExitError)
	if j != nil {
		ended.Job = j.description
	}
	q.fail(ended)
	q.stopPool()
}

// serve repeatedly reads a result from a worker and sends the worker its next job, until the socket is closed or ctx
// is canceled. It returns the job that the worker left unfinished, or nil.
func (q *Queue) serve(ctx context.Context, worker int, socket io.ReadCloser, send func(...[]byte)) (j *job) {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { socket.Close() })
	results := make(chan []byte)
	go func() { // reading in the background also detects the exit of an idle worker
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
		j = q.dequeue(ctx, worker)
		if j != nil {
			send(j.message...)
		}
	}
	return j
}

// dequeue blocks until a job is available for worker, and returns it. It returns nil if ctx is canceled first.
func (q *Queue) dequeue(ctx context.Context, worker int) *job {
	for ctx.Err() == nil {
		j, added := q.tryDequeue(worker)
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
