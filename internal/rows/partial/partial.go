// Package partial saves the work of a read that failed because of bad samples.
//
// batch.ReplaceBadFrom reads a step again after a failure. An [Attempt] makes that cheap in two ways: it lists all bad
// samples that the read found, and it offers to keep the good samples for the next attempt. Both only save time.
//
// Reads must return a plain *batch.SampleError, and a new field in that type would break unkeyed literals.
// So the Attempt is stored in a side table, under the address of the error.
package partial

import (
	"runtime"
	"slices"
	"sync"
	"weak"
)

// Attempt holds the results of a failed read, other than its first error. It must not refer to that error, or neither
// would be garbage collected.
type Attempt struct {
	Samples []int   // the samples that were requested
	Others  []error // one error for each further bad sample
	// Keep makes the good samples available to the next read of the step, until discard is called. It may be nil.
	Keep func() (discard func())
}

// Describes reports whether a comes from a read of these samples. If not, a caller in between has renumbered or
// split the step, so the numbers in Others may refer to other samples.
func (a Attempt) Describes(samples []int) bool { return slices.Equal(a.Samples, samples) }

// attempts maps a weak pointer to a read's first failure to its Attempt.
var attempts sync.Map

// The type parameter E below is always batch.SampleError, which this package cannot import.

// Attach stores a until it is taken or first is garbage collected, and returns first.
// It stores nothing unless first is an *E.
func Attach[E any](first error, a Attempt) error {
	failure, _ := any(first).(*E)
	savesWork := len(a.Others) > 0 || a.Keep != nil
	if failure == nil || !savesWork {
		return first
	}
	a.Samples = slices.Clone(a.Samples) // a caller may renumber them in place
	a.Others = slices.Clone(a.Others)   // the original array may also contain first
	key := weak.Make(failure)
	attempts.Store(key, a)
	runtime.AddCleanup(failure, attempts.Delete, any(key))
	return first
}

// Take removes and returns the Attempt that is attached to err itself, or the zero Attempt.
func Take[E any](err error) Attempt {
	failure, ok := any(err).(*E)
	if !ok {
		return Attempt{}
	}
	stored, _ := attempts.LoadAndDelete(weak.Make(failure))
	runtime.KeepAlive(failure)
	a, _ := stored.(Attempt)
	return a
}

// Map returns convert(err). If err has an Attempt for the samples inner, Map converts the other failures too,
// and attaches them to the result as an Attempt for the samples outer.
// If err joins several bad samples, the Attempt lists each of them, including the first.
func Map[E any](err error, inner, outer []int, convert func(error) error) error {
	a := Take[E](err)
	if !a.Describes(inner) {
		a.Others = nil
	}
	if parts := Split[E](err); len(parts) > 1 {
		a.Others = parts
	}
	for i, other := range a.Others {
		a.Others[i] = convert(other)
	}
	a.Samples = outer
	return Attach[E](convert(err), a)
}

// Split undoes errors.Join, so that each returned error contains at most one *E. It keeps any other joined errors.
// An error with fewer than two *E is returned whole, and nil has no parts.
func Split[E any](err error) []error {
	parts, _ := split[E](err)
	return parts
}

// split implements Split, and also counts the errors of type *E.
func split[E any](err error) (parts []error, count int) {
	switch e := any(err).(type) {
	case nil:
		return nil, 0
	case *E: // any errors nested in it are causes, which may use another numbering
		count = 1
	case interface{ Unwrap() error }:
		parts, count = split[E](e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			innerParts, innerCount := split[E](inner)
			parts = append(parts, innerParts...)
			count += innerCount
		}
	}
	if count < 2 {
		return []error{err}, count
	}
	return parts, count
}

// Store holds the good samples of steps between two attempts. The zero Store is empty, and safe for concurrent use.
type Store[K comparable, V any] struct {
	steps sync.Map // from position to *map[K]V
}

type position struct{ epoch, index int }

// Offer returns the Attempt.Keep function for the good samples of a step. Nothing is stored unless it is called.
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
