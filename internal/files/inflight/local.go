package inflight

import "context"

// Local gives each pipeline a value of its own, such as a semaphore. A limit that is held while storage
// answers must be a Local. If the process shared it, one stalled server would stop all pipelines.
type Local[T any] struct {
	create   func(context.Context) T
	fallback T
}

// NewLocal returns a Local whose values come from create.
func NewLocal[T any](create func(context.Context) T) *Local[T] {
	return &Local[T]{create: create, fallback: create(context.Background())}
}

// Of returns the value of the pipeline whose Limiter is in ctx. All work that belongs to no pipeline
// shares one value.
func (v *Local[T]) Of(ctx context.Context) T {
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
