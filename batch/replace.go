package batch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// ReplaceBad returns a function that reads steps with read, and replaces samples that
// can't be read, such as damaged images. In place of a bad sample comes the next good
// one, so steps and epochs keep their length, and a resumed run reads the same. There are
// n samples in all.
//
// read must return a *[SampleError] that names the sample. report is called once for each
// bad one, by one goroutine at a time. If it returns an error, so does the function: use it
// to limit how many are replaced.
//
// A read that was cancelled says nothing about its samples, so its error is returned. So is an
// error that names a sample outside the step.
func ReplaceBad[T any](read func(context.Context, Step) (T, error), n int, report func(*SampleError) error) func(context.Context, Step) (T, error) {
	var mu sync.Mutex
	bad := map[int]bool{}
	// good replaces the samples that are known to be bad.
	good := func(samples []int) []int {
		mu.Lock()
		defer mu.Unlock()
		for i, sample := range samples {
			if !bad[sample] {
				continue
			}
			samples = slices.Clone(samples)
			for bad[samples[i]] {
				samples[i] = (samples[i] + 1) % n
			}
		}
		return samples
	}
	add := func(e *SampleError) error {
		mu.Lock()
		defer mu.Unlock()
		if bad[e.Sample] { // another goroutine has found it
			return nil
		}
		if len(bad) == n-1 {
			return fmt.Errorf("no sample can be read: %w", e)
		}
		if err := report(e); err != nil {
			return err
		}
		bad[e.Sample] = true
		return nil
	}
	return func(ctx context.Context, step Step) (T, error) {
		for {
			step.Samples = good(step.Samples)
			t, err := read(ctx, step)
			e, ok := errors.AsType[*SampleError](err)
			if !ok || e.Sample < 0 || e.Sample >= n || cancelled(ctx, err) {
				return t, err
			}
			if !slices.Contains(step.Samples, e.Sample) {
				return t, fmt.Errorf("batch: the error names a sample that isn't in the step: give a number from Step.Samples, not a row of the batch: %w", err)
			}
			if err := add(e); err != nil {
				return t, err
			}
		}
	}
}

// cancelled reports whether a read may have failed only because it was told to stop. Not every
// reader wraps the error of its context.
func cancelled(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, context.Canceled)
}
