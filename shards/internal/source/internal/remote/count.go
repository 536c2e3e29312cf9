package remote

import (
	"context"
	"sync/atomic"
)

type counterKey struct{}

// Counter adds to the totals of all enclosing calls of Counting.
type Counter struct {
	bytes *atomic.Int64
	outer *Counter
}

// Counting returns a context whose downloads and reads of local files add their sizes to bytes.
func Counting(ctx context.Context, bytes *atomic.Int64) context.Context {
	return context.WithValue(ctx, counterKey{}, &Counter{bytes, CounterOf(ctx)})
}

// CounterOf returns the counter of a context, or nil.
func CounterOf(ctx context.Context) *Counter {
	c, _ := ctx.Value(counterKey{}).(*Counter)
	return c
}

// Add counts n bytes. c may be nil.
func (c *Counter) Add(n int64) {
	for ; c != nil; c = c.outer {
		c.bytes.Add(n)
	}
}
