// Package partial saves the work of a read that failed because of bad samples.
//
// batch.ReplaceBadFrom reads a step again after a failure. An [Error] makes that cheap in two ways: it lists all bad
// samples that the read found, and it offers to keep the good samples for the next attempt. Both only save time.
package partial

import (
	"slices"
	"sync"
)

// Error is the error of a read that found bad samples. It has the message of the first failure, and wraps only that one.
type Error struct {
	Samples  []int   // the samples that were requested
	Failures []error // one *batch.SampleError for each bad sample; never empty
	// Keep makes the good samples available to the next read of the step, until discard is called. It may be nil.
	Keep func() (discard func())
}

// Error returns the message of the first failure.
func (e *Error) Error() string { return e.Failures[0].Error() }

// Unwrap returns the first failure.
func (e *Error) Unwrap() error { return e.Failures[0] }

// Describes reports whether e comes from a read of these samples. If not, a caller in between has renumbered or
// split the step, so the numbers in Failures may refer to other samples.
func (e *Error) Describes(samples []int) bool { return slices.Equal(e.Samples, samples) }

// Map returns a copy of e in which convert has been applied to each failure.
func (e *Error) Map(convert func(error) error) *Error {
	converted := &Error{Samples: e.Samples, Keep: e.Keep}
	for _, failure := range e.Failures {
		converted.Failures = append(converted.Failures, convert(failure))
	}
	return converted
}

// First returns the first failure if err is an *Error, and otherwise err.
func First(err error) error {
	if e, ok := err.(*Error); ok {
		return e.Failures[0]
	}
	return err
}

// Store holds the good samples of steps between two attempts. The zero Store is empty, and safe for concurrent use.
type Store[K comparable, V any] struct {
	steps sync.Map // from position to *map[K]V
}

type position struct{ epoch, index int }

// Offer returns the Error.Keep function for the good samples of a step. Nothing is stored unless it is called.
func (s *Store[K, V]) Offer(epoch, index int, good map[K]V) func() (discard func()) {
	at := position{epoch, index}
	return func() func() {
		s.steps.Store(at, &good)
		return func() { s.steps.CompareAndDelete(at, &good) }
	}
}

// Take removes and returns the samples that were kept for a step, or nil. The caller owns the map.
func (s *Store[K, V]) Take(epoch, index int) map[K]V {
	if good, ok := s.steps.LoadAndDelete(position{epoch, index}); ok {
		return *good.(*map[K]V)
	}
	return nil
}
