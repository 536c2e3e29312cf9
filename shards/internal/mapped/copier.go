package mapped

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/cachedir"
)

// copier gets a table its rowCopy in the background, once the table is read in random order.
// If that fails, the table keeps reading its files. A nil copier does nothing.
type copier struct {
	table *Table
	left  atomic.Int64            // scattered rows to read before it starts
	ready atomic.Pointer[rowCopy] // nil while the table reads its files

	start   sync.Once
	run     func()
	cancel  context.CancelFunc
	running sync.WaitGroup
	made    *rowCopy // set by run
}

// CopyAfter is the least number of scattered rows that are read before a table is copied, and
// MinCopy the size of the smallest copy. Tests change them.
var CopyAfter, MinCopy = 8192, int64(1 << 20)

// AllowCopy lets the table keep a row-wise copy of its narrow columns in the cache. Call it before
// the first Read. It doesn't access the cache.
func (t *Table) AllowCopy(ctx context.Context, entry cachedir.Rows) {
	if t.opts.Whole || t.space != nil {
		return
	}
	c := &copier{table: t}
	c.left.Store(int64(max(CopyAfter, t.rows/1024)))
	ctx, c.cancel = context.WithCancel(ctx)
	c.run = func() {
		if made := newRowCopy(t); made != nil && made.load(ctx, entry) == nil {
			c.made = made
			c.ready.Store(made)
		}
	}
	t.copier = c
}

// AwaitCopy waits for the background work that earlier calls of Read have started. It reports
// whether the table reads a row-wise copy.
func (t *Table) AwaitCopy() bool {
	if t.copier == nil {
		return false
	}
	t.copier.running.Wait()
	return t.copier.ready.Load() != nil
}

// count counts rows that were read, and starts the work after enough scattered ones.
func (c *copier) count(samples []int) {
	if c != nil && c.left.Load() > 0 && scattered(samples) && c.left.Add(-int64(len(samples))) <= 0 {
		c.start.Do(func() { c.running.Go(c.run) })
	}
}

// suited returns the copy if it is ready and is the faster way to read the samples, or else nil.
func (c *copier) suited(samples []int) *rowCopy {
	if c == nil {
		return nil
	}
	if ready := c.ready.Load(); ready != nil && (len(c.table.gather.parts) > 0 || scattered(samples)) {
		return ready
	}
	return nil
}

// scattered reports whether the first samples have runs of fewer than 16 rows, on average.
func scattered(samples []int) bool {
	runs, n := 1, min(len(samples), 64)
	for i := 1; i < n; i++ {
		if samples[i] != samples[i-1]+1 {
			runs++
		}
	}
	return runs > 1 && 16*runs > n
}

// stop ends the background work for good, and waits for it.
func (c *copier) stop() {
	if c != nil {
		c.cancel()
		c.start.Do(func() {})
		c.running.Wait()
	}
}

// close unmaps the copy. The caller has called stop, and holds the table's lock.
func (c *copier) close() error {
	if c == nil || c.made == nil {
		return nil
	}
	return c.made.file.Close()
}
