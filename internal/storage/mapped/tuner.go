package mapped

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
)

// tuner optimizes a table in the background once enough rows have been read in random order. It either builds a
// row-major copy of the table or moves the shards into huge pages. If that fails, reads continue as before. A nil
// tuner does nothing.
type tuner struct {
	table          *Table
	rowsUntilStart atomic.Int64            // number of random row reads remaining before the optimization starts
	activeCopy     atomic.Pointer[rowCopy] // the copy that reads may use, or nil to read the shards

	start      sync.Once
	run        func()
	cancel     context.CancelFunc
	running    sync.WaitGroup
	loadedCopy *rowCopy // the copy that run loaded, kept so that close can unmap it
}

// CopyAfter is the minimum number of rows that must be read in random order before a table is copied. MinCopy is the
// minimum size of a copy in bytes. Tests override both.
var CopyAfter, MinCopy = 8192, int64(1 << 20)

// AllowCopy lets the table keep a row-major copy of its small columns in the cache. Call it before the first Read.
// AllowCopy itself does not access the cache.
func (t *Table) AllowCopy(ctx context.Context, entry cachedir.Rows) {
	if t.opts.Whole || t.space != nil || t.packedRowSize() > 0 {
		return
	}
	t.scheduleTuning(ctx, t.rows/1024, func(ctx context.Context) {
		if rowMajor := newRowCopy(t); rowMajor != nil && rowMajor.load(ctx, entry) == nil {
			t.tuner.loadedCopy = rowMajor
			t.tuner.activeCopy.Store(rowMajor)
		}
	})
}

// allowHugePages arranges for the shards to be moved into huge pages after enough random reads, if they consist
// mostly of packed (row-major) data. Shards are written in huge pages, but are reloaded from disk in normal pages,
// which doubles the time to read a row.
func (t *Table) allowHugePages() {
	size := t.ShardBytes()
	if size < 8*hugePage || int64(t.rows)*int64(t.packedRowSize()) < size/2 {
		return
	}
	t.scheduleTuning(context.Background(), t.rows/8, func(ctx context.Context) {
		if size > Memory()/2 {
			return
		}
		for _, s := range t.shards {
			for region := range slices.Chunk(s.Data, 8*hugePage) {
				if ctx.Err() != nil {
					return
				}
				mmap.Collapse(region)
			}
		}
	})
}

// packedRowSize returns the size in bytes of one packed row in the shards, or 0 if the copy plan reads no packed
// columns.
func (t *Table) packedRowSize() int {
	for _, p := range t.gather.segments {
		if p.isPacked {
			return p.stride
		}
	}
	return 0
}

// scheduleTuning arranges for work to run in the background once max(rows, CopyAfter) rows have been read in random
// order.
func (t *Table) scheduleTuning(ctx context.Context, rows int, work func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	t.tuner = &tuner{table: t, cancel: cancel, run: func() { work(ctx) }}
	t.tuner.rowsUntilStart.Store(int64(max(CopyAfter, rows)))
}

// AwaitCopy waits for any background work started by earlier calls to Read. It reports whether the table now uses a
// row-major copy.
func (t *Table) AwaitCopy() bool {
	if t.tuner == nil {
		return false
	}
	t.tuner.running.Wait()
	return t.tuner.activeCopy.Load() != nil
}

// recordRead counts randomly accessed rows. Once the count reaches the threshold, it starts the background
// optimization.
func (c *tuner) recordRead(samples []int) {
	isCounting := c != nil && c.rowsUntilStart.Load() > 0
	if !isCounting || !isRandomAccess(samples) {
		return
	}
	remaining := c.rowsUntilStart.Add(-int64(len(samples)))
	if remaining <= 0 {
		c.start.Do(func() { c.running.Go(c.run) })
	}
}

// copyForRead returns the table's row-major copy if it is ready and is the faster way to read samples. Otherwise it
// returns nil.
func (c *tuner) copyForRead(samples []int) *rowCopy {
	if c == nil {
		return nil
	}
	if ready := c.activeCopy.Load(); ready != nil && (len(c.table.gather.segments) > 0 || isRandomAccess(samples)) {
		return ready
	}
	return nil
}

// isRandomAccess reports whether samples appears to be shuffled: its first 64 entries form multiple runs of
// consecutive rows, with an average length below 16.
func isRandomAccess(samples []int) bool {
	runs, n := 1, min(len(samples), 64)
	for i := 1; i < n; i++ {
		if samples[i] != samples[i-1]+1 {
			runs++
		}
	}
	return runs > 1 && 16*runs > n
}

// stop cancels the background work, waits for it to finish, and prevents it from starting later.
func (c *tuner) stop() {
	if c != nil {
		c.cancel()
		c.start.Do(func() {})
		c.running.Wait()
	}
}

// close unmaps the row-major copy, if there is one. The caller must have called stop, and must hold the table's lock.
func (c *tuner) close() error {
	if c == nil || c.loadedCopy == nil {
		return nil
	}
	return c.loadedCopy.file.Close()
}
