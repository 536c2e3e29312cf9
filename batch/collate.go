package batch

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
)

// Collate returns a function with which a loader reads a step (the samples of one
// batch). That function calls get for each sample, and passes the results to join
// in the order of step.Samples.
//
// get is called from several goroutines: up to limit samples of a step are read at
// once, or 64 if limit is 0. The limit applies per step, so a loader with 4
// workers runs up to 4 times as many reads.
//
// If get fails or panics, the function waits for the other reads and returns a
// *[SampleError]. The error of a cancelled read is not a SampleError, because the sample is not at fault.
func Collate[S, T any](get func(ctx context.Context, epoch, sample int) (S, error), join func(step Step, samples []S) (T, error), limit int) func(context.Context, Step) (T, error) {
	if limit <= 0 {
		limit = 64 // enough for a slow disk
	}
	return func(ctx context.Context, step Step) (T, error) {
		var zero T
		samples := make([]S, len(step.Samples))
		// If get calls runtime.Goexit, its goroutine ends without an error. isRead detects that.
		isRead := make([]bool, len(step.Samples))
		err := parallel.For(ctx, len(samples), limit, func(ctx context.Context, row int) (err error) {
			samples[row], err = readSample(ctx, get, step.Epoch, step.Samples[row])
			isRead[row] = err == nil
			return err
		})
		if err != nil {
			return zero, err
		}
		if row := slices.Index(isRead, false); row >= 0 {
			return zero, &SampleError{step.Samples[row], errors.New("the read function called runtime.Goexit instead of returning, so the sample was not read")}
		}
		return join(step, samples)
	}
}

// readSample calls get. It converts a panic, or any error other than a cancellation, to a *SampleError.
func readSample[S any](ctx context.Context, get func(ctx context.Context, epoch, sample int) (S, error), epoch, sample int) (value S, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &SampleError{sample, fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
		}
	}()
	value, err = get(ctx, epoch, sample)
	switch {
	case err == nil:
		return value, nil
	case cancelled(ctx, err):
		return value, fmt.Errorf("sample %d: %w", sample, err)
	}
	return value, &SampleError{sample, err}
}

// SampleError reports the sample that could not be read.
type SampleError struct {
	Sample int
	Err    error
}

// Error returns the sample and the cause.
func (e *SampleError) Error() string { return fmt.Sprintf("sample %d: %v", e.Sample, e.Err) }

// Unwrap returns the cause.
func (e *SampleError) Unwrap() error { return e.Err }

// cancelled reports whether a read may have failed only because it was told to stop. Once ctx has
// ended, any error counts, because not every reader wraps the error of its context.
func cancelled(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, context.Canceled)
}
