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
	probing     = 1
	coldBatches = 16
	alwaysCold  = math.MaxInt64 // for data that is larger than memory

	firstProbes = 4 // number of rows to probe if no read has blocked on storage yet
	slowBatch   = time.Millisecond
	// prefetchBlockSize is the prefetch granularity for data that fits in memory. It saves requests, because
	// neighboring rows stay in memory until they are needed.
	block = 32 << 10
)

// prefetchPages loads the file pages that contain the given samples, unless recent reads suggest that they are
// already in memory.
func (r *reader) announce(ctx context.Context, samples []int) error {
	cold := r.cold.Load()
	if cold == 0 {
		return nil
	}
	pages := &inflight.Pages{Limiter: r.requests, Cold: cold > probing, Scattered: scattered(samples)}
	began := time.Now()
	if cold != alwaysCold {
		pages.Block = block
	}
	tried := samples
	if !pages.Cold && !r.hasWaited.Load() { // keep the first batches cheap if the page cache is warm
		tried = samples[max(0, len(samples)-firstProbes):]
	}
	err := r.load(ctx, pages, tried)
	if err == nil && pages.Cold && len(tried) < len(samples) {
		err = r.load(ctx, pages, samples)
	}
	if r.onBucket != "" && pages.Cold {
		r.waitedForBucket(r.onBucket, began)
	}
	if cold == probing && pages.Cold {
		r.hasWaited.Store(true)
		r.coldFor(coldBatches)
	} else if cold != alwaysCold {
		r.cold.CompareAndSwap(cold, cold-1) // losing a race with another reader is harmless
	}
	return err
}

// loadPages adds the byte ranges of the given samples to pages, and waits until they are in memory. It makes two
// passes, because variable-length values cannot be located until their offsets are loaded.
func (r *reader) load(ctx context.Context, pages *inflight.Pages, samples []int) error {
	for _, ragged := range []bool{false, true} {
		for k, n := 0, (run{}); k < len(samples); k += n.rows {
			if err := r.find(samples[k:], &n); err != nil {
				return err
			}
			r.rowLocation = n.rowLocation // reading the offsets may fault
			if ragged {
				r.announceRagged(pages, &n)
			} else {
				r.announceFixed(pages, &n)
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
func (t *Table) noticeFaults(began time.Time) {
	if t.cold.Load() == 0 && time.Since(began) > slowBatch && inflight.TakeFaults() {
		t.hasWaited.Store(true)
		t.coldFor(probing)
	}
}

// enablePrefetch makes Read prefetch file pages for at least the given number of upcoming batches.
func (t *Table) coldFor(batches int64) {
	if cold := t.cold.Load(); cold < batches {
		t.cold.CompareAndSwap(cold, batches)
	}
}

// queueFixedRanges adds to pages the byte ranges for the rows in run that can be located without reading the file,
// such as fixed-size values, list offsets and validity bitmaps.
func (r *reader) announceFixed(pages *inflight.Pages, n *run) {
	file, end := n.record.file, n.row+n.rows
	r.onBucket = cmp.Or(r.onBucket, file.OnBucket())
	file.Expect(pages.Scattered)
	file.AnnounceEnd(pages)
	for _, i := range r.alone {
		values := &n.record.values[i]
		file.AnnounceRows(pages, values, n.row, end, n.record.end-n.record.first)
		if !r.fields[i].Ragged() {
			file.Announce(pages, values.Stored(n.row, end, r.sizes[i]))
		}
	}
	for _, p := range r.gather.pieces {
		if p.copied == nil { // a row-major copy always fits in memory
			file.Announce(pages, n.record.values[p.column].Stored(n.row, end, p.stride))
		}
	}
}

// queueRaggedRanges adds to pages the byte ranges of the variable-length values for the rows in run.
func (r *reader) announceRagged(pages *inflight.Pages, n *run) {
	for _, i := range r.alone {
		values := &n.record.values[i]
		for row := n.row; row < n.row+n.rows && r.fields[i].Ragged(); row++ {
			if begin, end, ok := values.Row(row); ok { // batchLayout reports invalid offsets
				n.record.file.Announce(pages, values.Stored(begin, min(end, begin+r.lists[i].Most), r.sizes[i]))
			}
		}
	}
}

// loadOffsetPages loads the file pages that hold the offsets of a variable-length column for rows [first, end). It
// does nothing if the table maps its files on demand.
func (t *Table) announceOffsets(ctx context.Context, column, first, end int) error {
	pages := &inflight.Pages{Limiter: t.requests}
	for first < end && t.space == nil {
		r := &t.records[t.recordOf(first)]
		r.file.UseCopy(ctx, t.copies)
		r.file.AnnounceEnd(pages)
		r.file.Announce(pages, r.values[column].Offsets(first-r.first, min(end, r.end)-r.first))
		first = r.end
	}
	return pages.Load(ctx)
}
