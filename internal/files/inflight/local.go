package inflight

import "context"

// Local holds a separate value for each pipeline, such as a semaphore. Any semaphore that is held while waiting for
// storage must be a Local: if the whole process shared it, one stalled server would block all pipelines.
type Local[T any] struct {
	create   func(context.Context) T
	fallback T
}

// NewLocal returns a Local that calls create to initialize each pipeline's value.
func NewLocal[T any](create func(context.Context) T) *Local[T] {
	return &Local[T]{create: create, fallback: create(context.Background())}
}

// Get returns the value for the pipeline whose Limiter is in ctx. All contexts without a Limiter share one value.
func (v *Local[T]) Get(ctx context.Context) T {
	l, ok := ctx.Value(limiterKey{}).(*Limiter)
	if !ok {
		return v.fallback
	}
	value, ok := l.locals.Load(v)
	if !ok {
		value, _ = l.locals.LoadOrStore(v, v.create(ctx))
	}
	return value.(T)
}
