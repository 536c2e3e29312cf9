package view

import (
	"context"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
)

// ReadLimit limits the concurrent calls to Data.Read with which Open inspects and measures custom data. All sources of
// a dataset share it, because they are opened in parallel.
type ReadLimit struct {
	workers int
	permits *semaphore.Weighted // nil if the user has set no limit
}

// NewReadLimit returns the limit for pipeline.Config.Workers, which is 0 if it is unset.
func NewReadLimit(workers int) ReadLimit {
	if workers == 0 {
		return ReadLimit{}
	}
	return ReadLimit{workers: workers, permits: semaphore.NewWeighted(int64(workers))}
}

// concurrency returns the number of goroutines to use for reading row lengths. Unless the user has set a worker count,
// it is the number of cores available to this process, but at least minDefault, because reads often block on I/O.
func (l ReadLimit) concurrency(ctx context.Context, minDefault int) int {
	if l.workers > 0 {
		return l.workers
	}
	return max(minDefault, cores.FromContext(ctx))
}

// call invokes read on the given rows, waiting first if the concurrency limit has been reached.
func (l ReadLimit) call(ctx context.Context, read func(context.Context, batch.Step) (*batch.Batch, error), rows []int) (*batch.Batch, error) {
	if l.permits != nil {
		if err := l.permits.Acquire(ctx, 1); err != nil {
			return nil, context.Cause(ctx)
		}
		defer l.permits.Release(1)
	}
	return read(ctx, batch.Step{Samples: rows})
}
