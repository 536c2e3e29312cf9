package source

import (
	"context"
	"io"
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

// skipCounter also counts the bytes of a local file that its reader skips.
type skipCounter struct {
	io.ReadSeeker
	io.Closer
	counter *counter
}

func (s skipCounter) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		s.counter.add(offset)
	}
	return s.ReadSeeker.Seek(offset, whence)
}
