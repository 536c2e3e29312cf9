package scan

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync"
)

// Limit ends a window. A field that is 0 sets no limit.
type Limit struct {
	Rows  int
	Bytes int64
}

// Scanner divides the rows of some units into windows. Its goroutine decodes only while Next waits:
// see the package comment.
type Scanner struct {
	stream *Stream
	ctx    context.Context
	cancel func()
	names  []string
	skip   int
	limit  Limit

	// Multiple lets a window that has reached the limit of bytes go on, until its rows are a multiple of this.
	// Set it before the first call of Next.
	Multiple int

	resume  chan struct{} // Next sends on it to let the goroutine decode
	windows chan *Window  // the goroutine answers on it
	ended   chan struct{} // closed when the goroutine has set err, and has closed its files
	err     error

	mu      sync.Mutex // held by Next
	started bool

	// These belong to the goroutine.
	next *builder // nil until the next window has a row
	gaps bool     // see Window
}

var errScannerClosed = errors.New("shards: the scanner is closed")

// Scan returns a Scanner of the named units, without the first skip rows of the first one.
func (s *Stream) Scan(ctx context.Context, names []string, skip int, limit Limit) *Scanner {
	if limit.Rows <= 0 {
		limit.Rows = math.MaxInt
	}
	if limit.Bytes <= 0 {
		limit.Bytes = math.MaxInt64
	}
	c := &Scanner{stream: s, names: slices.Clone(names), skip: max(0, skip), limit: limit, Multiple: 1}
	c.ctx, c.cancel = s.within(ctx)
	c.resume = make(chan struct{})
	c.windows = make(chan *Window)
	c.ended = make(chan struct{})
	return c
}

// Next returns the next window, or io.EOF. After an error, it returns that again.
func (c *Scanner) Next() (*Window, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.started {
		c.started = true
		if !c.stream.start(c.run) {
			c.err = context.Cause(c.stream.ctx)
			close(c.ended)
		}
	}
	select {
	case c.resume <- struct{}{}:
	case <-c.ended:
		return nil, c.err
	}
	select {
	case w := <-c.windows:
		return w, nil
	case <-c.ended:
		return nil, c.err
	}
}

// Gaps reports whether rows were lost after the last window. Call it after Next has returned io.EOF.
func (c *Scanner) Gaps() bool { return c.gaps }

// Close closes the current file. It ends a call of Next, and may be called twice.
func (c *Scanner) Close() {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started {
		<-c.ended
	}
}

func (c *Scanner) run() {
	defer close(c.ended)
	if c.err = c.pause(); c.err == nil {
		c.err = c.scan()
	}
	c.next.free()
	c.next = nil
}

// pause waits for a call of Next.
func (c *Scanner) pause() error {
	select {
	case <-c.resume:
	case <-c.ctx.Done():
	}
	return context.Cause(c.ctx)
}

// scan reads all units. It returns io.EOF after the last window.
func (c *Scanner) scan() error {
	for i, name := range c.names {
		skip := 0
		if i == 0 {
			skip = c.skip
		}
		next := skip // the first row that no window has
		err := c.stream.readUnit(c.ctx, name, skip, c.stream.columns.types, func(b block) error {
			next = b.row + b.rows()
			return c.add(i, b)
		})
		if stopped, ok := err.(stop); ok {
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
	if c.next != nil {
		if err := c.deliver(); err != nil {
			return err
		}
	}
	return io.EOF
}

// add adds a block of unit i, and delivers the windows that it fills.
func (c *Scanner) add(i int, b block) error {
	columns, err := c.stream.columns.choose(&b)
	if err != nil {
		return err
	}
	for b.from < b.rows() {
		if c.next == nil {
			c.next = newBuilder()
		}
		end, size := measure(columns, b.from, b.rows(), c.room())
		rows, err := c.stream.columns.conform(columns, b, end)
		if err != nil {
			return err
		}
		c.next.add(rows, size, i, b)
		b.from = end
		if c.room().Rows > 0 {
			continue
		}
		if err := c.deliver(); err != nil {
			return err
		}
	}
	return nil
}

// room returns what the next window can still take. It has no rows if the window is full.
func (c *Scanner) room() Limit {
	room := Limit{c.limit.Rows - c.next.rows, c.limit.Bytes - c.next.size}
	if room.Bytes > 0 {
		return room
	}
	missing := (c.Multiple - c.next.rows%c.Multiple) % c.Multiple
	return Limit{min(room.Rows, missing), math.MaxInt64}
}

// deliver hands the window to Next, and pauses.
func (c *Scanner) deliver() error {
	w, err := c.next.finish(c.stream)
	c.next.free()
	c.next = nil
	if err != nil {
		return err
	}
	w.Gaps, c.gaps = c.gaps, false
	c.windows <- w // Next is waiting
	return c.pause()
}
