package mapped

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// Copying a row that is not in memory causes a page fault, which blocks on storage. At 5 ms per fault, a shuffled
// batch of 64 rows would take a third of a second per column. A read therefore first prefetches the pages for all of
// its rows in parallel. Ragged columns need two rounds: first the offsets, then the values.
//
// Prefetching would slow down a table that is already in memory, so Table.prefetchesLeft counts down the batches that
// still prefetch. The last of these batches is a probe: it checks whether its rows are in memory, and restarts the
// countdown if one is not. Once the count is 0, Read only times each batch. If a batch is slow and has caused page
// faults, for example after pages were evicted, the next batch is a probe.
const (
	probeOnly      = 1
	coldBatches    = 16
	alwaysPrefetch = math.MaxInt64 // for data that is larger than memory

	initialProbeRows = 4 // number of rows to probe if no read has blocked on storage yet
	slowBatch        = time.Millisecond
	// prefetchBlockSize is the prefetch granularity for data that fits in memory. It saves requests, because
	// neighboring rows stay in memory until they are needed.
	prefetchBlockSize = 32 << 10
)

// prefetchPages loads the file pages that contain the given samples, unless recent reads suggest that they are
// already in memory.
func (r *batchReader) prefetchPages(ctx context.Context, samples []int) error {
	remaining := r.prefetchesLeft.Load()
	if remaining == 0 {
		return nil
	}
	pages := &inflight.Pages{Limiter: r.requests, Cold: remaining > probeOnly, Scattered: isRandomAccess(samples)}
	start := time.Now()
	if remaining != alwaysPrefetch {
		pages.Block = prefetchBlockSize
	}
	probed := samples
	if !pages.Cold && !r.hasWaited.Load() { // keep the first batches cheap if the page cache is warm
		probed = samples[max(0, len(samples)-initialProbeRows):]
	}
	err := r.loadPages(ctx, pages, probed)
	if err == nil && pages.Cold && len(probed) < len(samples) {
		err = r.loadPages(ctx, pages, samples)
	}
	if r.bucketPath != "" && pages.Cold {
		r.recordBucketWait(r.bucketPath, start)
	}
	if remaining == probeOnly && pages.Cold {
		r.hasWaited.Store(true)
		r.enablePrefetch(coldBatches)
	} else if remaining != alwaysPrefetch {
		r.prefetchesLeft.CompareAndSwap(remaining, remaining-1) // losing a race with another reader is harmless
	}
	return err
}

// loadPages adds the byte ranges of the given samples to pages, and waits until they are in memory. It makes two
// passes, because variable-length values cannot be located until their offsets are loaded.
func (r *batchReader) loadPages(ctx context.Context, pages *inflight.Pages, samples []int) error {
	for _, ragged := range []bool{false, true} {
		for k, run := 0, (rowRun{}); k < len(samples); k += run.rows {
			if err := r.findRun(samples[k:], &run); err != nil {
				return err
			}
			r.rowLocation = run.rowLocation // reading the offsets may fault
			if ragged {
				r.queueRaggedRanges(pages, &run)
			} else {
				r.queueFixedRanges(pages, &run)
			}
			if !pages.Full() {
				continue
			}
			if err := pages.Load(ctx); err != nil {
				return err
			}
		}
		if err := pages.Load(ctx); err != nil {
			return err
		}
	}
	r.rowLocation = rowLocation{}
	return nil
}

// detectPageFaults re-enables page prefetching for the next batch if the read that began at start was slow and the
// process has had major page faults.
func (t *Table) detectPageFaults(start time.Time) {
	if t.prefetchesLeft.Load() == 0 && time.Since(start) > slowBatch && inflight.TakeFaults() {
		t.hasWaited.Store(true)
		t.enablePrefetch(probeOnly)
	}
}

// enablePrefetch makes Read prefetch file pages for at least the given number of upcoming batches.
func (t *Table) enablePrefetch(batches int64) {
	if remaining := t.prefetchesLeft.Load(); remaining < batches {
		t.prefetchesLeft.CompareAndSwap(remaining, batches)
	}
}

// queueFixedRanges adds to pages the byte ranges for the rows in run that can be located without reading the file,
// such as fixed-size values, list offsets and validity bitmaps.
func (r *batchReader) queueFixedRanges(pages *inflight.Pages, run *rowRun) {
	file, end := run.record.file, run.row+run.rows
	r.bucketPath = cmp.Or(r.bucketPath, file.BucketPath())
	file.SetRandomAccess(pages.Scattered)
	file.QueueTrailer(pages)
	for _, i := range r.directColumns {
		values := &run.record.values[i]
		file.QueueRowMetadata(pages, values, run.row, end, run.record.end-run.record.first)
		if !r.fields[i].Ragged() {
			file.QueueRange(pages, values.StoredBytes(run.row, end, r.sizes[i]))
		}
	}
	for _, p := range r.gather.segments {
		if p.copyData == nil { // a row-major copy always fits in memory
			file.QueueRange(pages, run.record.values[p.column].StoredBytes(run.row, end, p.stride))
		}
	}
}

// queueRaggedRanges adds to pages the byte ranges of the variable-length values for the rows in run.
func (r *batchReader) queueRaggedRanges(pages *inflight.Pages, run *rowRun) {
	for _, i := range r.directColumns {
		values := &run.record.values[i]
		for row := run.row; row < run.row+run.rows && r.fields[i].Ragged(); row++ {
			if begin, end, ok := values.Row(row); ok { // batchLayout reports invalid offsets
				run.record.file.QueueRange(pages, values.StoredBytes(begin, min(end, begin+r.lists[i].Limit()), r.sizes[i]))
			}
		}
	}
}

// loadOffsetPages loads the file pages that hold the offsets of a variable-length column for rows [first, end). It
// does nothing if the table maps its files on demand.
func (t *Table) loadOffsetPages(ctx context.Context, column, first, end int) error {
	pages := &inflight.Pages{Limiter: t.requests}
	for first < end && t.space == nil {
		r := &t.records[t.findRecord(first)]
		r.file.UseCopy(ctx, t.copies)
		r.file.QueueTrailer(pages)
		r.file.QueueRange(pages, r.values[column].Offsets(first-r.first, min(end, r.end)-r.first))
		first = r.end
	}
	return pages.Load(ctx)
}
