package scan

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync"
)

// Limit is the size at which a window is full. A zero field means no limit.
type Limit struct {
	Rows  int
	Bytes int64
}

// Scanner reads a list of units, and returns their rows in windows. Its background goroutine decodes only while a
// call to Next is waiting; see the package comment.
type Scanner struct {
	stream *Stream
	ctx    context.Context
	cancel func()
	names  []string
	skip   int
	limit  Limit

	// Multiple extends a window that has reached the byte limit until its row count is a multiple of this value. It
	// must be set before the first call to Next.
	Multiple int

	resume  chan struct{} // signaled by Next to let the goroutine continue decoding
	windows chan *Window  // carries finished windows from the goroutine to Next
	done    chan struct{} // closed once the goroutine has set err and closed its files
	err     error

	mu      sync.Mutex // held by Next
	started bool

	// The following fields are owned by the goroutine.
	pending *builder // window under construction; nil until it has a row
	gaps    bool     // value of Window.Gaps for the next window
}

var errScannerClosed = errors.New("shards: the scanner is closed")

// Scan returns a Scanner that reads the named units in order, starting at row skip of the first unit.
func (s *Stream) Scan(ctx context.Context, names []string, skip int, limit Limit) *Scanner {
	if limit.Rows <= 0 {
		limit.Rows = math.MaxInt
	}
	if limit.Bytes <= 0 {
		limit.Bytes = math.MaxInt64
	}
	c := &Scanner{stream: s, names: slices.Clone(names), skip: max(0, skip), limit: limit, Multiple: 1}
	c.ctx, c.cancel = s.scannerContext(ctx)
	c.resume = make(chan struct{})
	c.windows = make(chan *Window)
	c.done = make(chan struct{})
	return c
}

// Next returns the next window, or io.EOF after the last one. Once it has returned an error, it keeps returning the
// same error.
func (c *Scanner) Next() (*Window, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.started {
		c.started = true
		if !c.stream.start(c.run) {
			c.err = context.Cause(c.stream.ctx)
			close(c.done)
		}
	}
	select {
	case c.resume <- struct{}{}:
	case <-c.done:
		return nil, c.err
	}
	select {
	case w := <-c.windows:
		return w, nil
	case <-c.done:
		return nil, c.err
	}
}

// Gaps reports whether a missing or corrupt file was skipped after the last window. Call it after Next has returned
// io.EOF.
func (c *Scanner) Gaps() bool { return c.gaps }

// Close stops the scanner and closes the current file. It interrupts a pending call to Next, and is safe to call more
// than once.
func (c *Scanner) Close() {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started {
		<-c.done
	}
}

func (c *Scanner) run() {
	defer close(c.done)
	if c.err = c.pause(); c.err == nil {
		c.err = c.scan()
	}
	c.pending.free()
	c.pending = nil
}

// pause blocks until Next is called. It returns an error if the scanner's context is canceled.
func (c *Scanner) pause() error {
	select {
	case <-c.resume:
	case <-c.ctx.Done():
	}
	return context.Cause(c.ctx)
}

// scan reads all units, and delivers their windows to Next. It returns io.EOF after the last window.
func (c *Scanner) scan() error {
	for i, name := range c.names {
		skip := 0
		if i == 0 {
			skip = c.skip
		}
		next := skip // first row not yet added to a window
		err := c.stream.readUnit(c.ctx, name, skip, c.stream.schema.types, func(b block) error {
			next = b.row + b.rows()
			return c.add(i, b)
		})
		if stopped, ok := err.(fatalError); ok {
			return stopped.error
		}
		if err == nil {
			continue
		}
		if err := c.stream.skipRest(c.ctx, name, next, err); err != nil {
			return err
		}
		c.gaps = true
	}
	if c.pending != nil {
		if err := c.deliver(); err != nil {
			return err
		}
	}
	return io.EOF
}

// add appends the rows of b, a block of unit i, to the current window, and delivers each window that becomes full.
func (c *Scanner) add(i int, b block) error {
	columns, err := c.stream.schema.alignColumns(&b)
	if err != nil {
		return err
	}
	for b.start < b.rows() {
		if c.pending == nil {
			c.pending = newBuilder()
		}
		end, size := measureRows(columns, b.start, b.rows(), c.remainingCapacity())
		rows, err := c.stream.schema.convertRows(columns, b, end)
		if err != nil {
			return err
		}
		c.pending.add(rows, size, i, b)
		b.start = end
		if c.remainingCapacity().Rows > 0 {
			continue
		}
		if err := c.deliver(); err != nil {
			return err
		}
	}
	return nil
}

// remainingCapacity returns how many more rows and bytes the current window can hold. Rows is 0 if the window is
// full.
func (c *Scanner) remainingCapacity() Limit {
	remaining := Limit{c.limit.Rows - c.pending.rows, c.limit.Bytes - c.pending.size}
	if remaining.Bytes > 0 {
		return remaining
	}
	missing := (c.Multiple - c.pending.rows%c.Multiple) % c.Multiple
	return Limit{min(remaining.Rows, missing), math.MaxInt64}
}

// deliver finishes the current window, sends it to Next, and blocks until Next is called again.
func (c *Scanner) deliver() error {
	w, err := c.pending.finish(c.stream)
	c.pending.free()
	c.pending = nil
	if err != nil {
		return err
	}
	w.Gaps, c.gaps = c.gaps, false
	c.windows <- w // Next is waiting
	return c.pause()
}
