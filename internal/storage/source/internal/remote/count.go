package remote

import (
	"context"
	"sync/atomic"
)

type counterKey struct{}

// Counter is the chain of byte counters that nested calls to WithByteCounter have attached to a context.
type Counter struct {
	bytes *atomic.Int64
	outer *Counter
}

// WithByteCounter returns a context in which the size of each download and local read is added to bytes.
func WithByteCounter(ctx context.Context, bytes *atomic.Int64) context.Context {
	return context.WithValue(ctx, counterKey{}, &Counter{bytes, CounterOf(ctx)})
}

// CounterOf returns the Counter attached to ctx, or nil.
func CounterOf(ctx context.Context) *Counter {
	c, _ := ctx.Value(counterKey{}).(*Counter)
	return c
}

// Add adds n bytes to every counter in the chain. It does nothing if c is nil.
func (c *Counter) Add(n int64) {
	for ; c != nil; c = c.outer {
		c.bytes.Add(n)
	}
}
