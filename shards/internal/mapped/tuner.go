package mapped

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// tuner speeds up a table in the background, once it is read in random order: it gets a rowCopy, or
// moves packed rows into huge pages. If that fails, the table reads as before. A nil tuner does nothing.
type tuner struct {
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
	if t.opts.Whole || t.space != nil || t.packedSize() > 0 {
		return
	}
	t.tuneAfter(ctx, t.rows/1024, func(ctx context.Context) {
		if made := newRowCopy(t); made != nil && made.load(ctx, entry) == nil {
			t.tuner.made = made
			t.tuner.ready.Store(made)
		}
	})
}

// allowHugePages prepares to move shards into huge pages, if they mostly have packed rows. They are
// written in such pages, but come back from the disk in small ones, which doubles the time to read a row.
func (t *Table) allowHugePages() {
	size := t.ShardBytes()
	if size < 8*hugePage || int64(t.rows)*int64(t.packedSize()) < size/2 {
		return
	}
	t.tuneAfter(context.Background(), t.rows/8, func(ctx context.Context) {
		if size > Memory()/2 {
			return
		}
		for _, s := range t.shards {
			for some := range slices.Chunk(s.Data, 8*hugePage) {
				if ctx.Err() != nil {
					return
				}
				mmap.Collapse(some)
			}
		}
	})
}

// packedSize returns the size of the packed rows that are read from the shards, or 0.
func (t *Table) packedSize() int {
	for _, p := range t.gather.pieces {
		if p.packed {
			return p.stride
		}
	}
	return 0
}

// tuneAfter sets the work that starts after some scattered rows were read.
func (t *Table) tuneAfter(ctx context.Context, rows int, work func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	t.tuner = &tuner{table: t, cancel: cancel, run: func() { work(ctx) }}
	t.tuner.left.Store(int64(max(CopyAfter, rows)))
}

// AwaitCopy waits for the background work that earlier calls of Read have started. It reports
// whether the table reads a row-wise copy.
func (t *Table) AwaitCopy() bool {
	if t.tuner == nil {
		return false
	}
	t.tuner.running.Wait()
	return t.tuner.ready.Load() != nil
}

// count counts rows that were read, and starts the work after enough scattered ones.
func (c *tuner) count(samples []int) {
	if c != nil && c.left.Load() > 0 && scattered(samples) && c.left.Add(-int64(len(samples))) <= 0 {
		c.start.Do(func() { c.running.Go(c.run) })
	}
}

// suited returns the copy if it is ready and is the faster way to read the samples, or else nil.
func (c *tuner) suited(samples []int) *rowCopy {
	if c == nil {
		return nil
	}
	if ready := c.ready.Load(); ready != nil && (len(c.table.gather.pieces) > 0 || scattered(samples)) {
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
func (c *tuner) stop() {
	if c != nil {
		c.cancel()
		c.start.Do(func() {})
		c.running.Wait()
	}
}

// close unmaps the copy. The caller has called stop, and holds the table's lock.
func (c *tuner) close() error {
	if c == nil || c.made == nil {
		return nil
	}
	return c.made.file.Close()
}
