package source

import (
	"context"
	"sync/atomic"
)

type counterKey struct{}

type counter struct {
	bytes *atomic.Int64
	outer *counter
}

// Counting returns a context that adds to bytes what is downloaded, or read from local files.
func Counting(ctx context.Context, bytes *atomic.Int64) context.Context {
	return context.WithValue(ctx, counterKey{}, &counter{bytes, counterOf(ctx)})
}

func counterOf(ctx context.Context) *counter {
	c, _ := ctx.Value(counterKey{}).(*counter)
	return c
}

func (c *counter) add(n int64) {
	for ; c != nil; c = c.outer {
		c.bytes.Add(n)
	}
}
