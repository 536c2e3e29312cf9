package mapped

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// Copying a row that isn't in memory is a page fault, which waits for the storage. At 5 ms each, a shuffled batch of
// 64 rows would take a third of a second for each column. So a reader first announces all its rows, and they arrive
// side by side. Ragged columns take two rounds: the offsets, and then the values.
//
// That would slow down a table that is in memory, so Table.cold counts down the batches that are announced. The
// last of them probes: it tries some rows first, and starts the count again if one is missing. At 0, Read only
// watches the clock. If a batch is slow and has faulted, as after pages were evicted, the next one probes.
const (
	probing     = 1
	coldBatches = 16
	alwaysCold  = math.MaxInt64 // for data that is larger than memory

	firstProbes = 4 // the rows that a batch tries if none has waited yet
	slowBatch   = time.Millisecond
	// block is the unit of loading if the data fits in memory. It saves requests, since the neighbours of a row stay there.
	block = 32 << 10
)

// announce loads the pages that the reader needs for some samples, unless they are probably in memory.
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
	if !pages.Cold && !r.hasWaited.Load() { // on a warm disk, the first batches must not pay much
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
		r.cold.CompareAndSwap(cold, cold-1) // if another reader has counted meanwhile, that is good enough
	}
	return err
}

// load adds the parts of some samples to pages, and loads them.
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

// noticeFaults lets the next batch probe, if one that began at this time has waited for its pages.
func (t *Table) noticeFaults(began time.Time) {
	if t.cold.Load() == 0 && time.Since(began) > slowBatch && inflight.TakeFaults() {
		t.hasWaited.Store(true)
		t.coldFor(probing)
	}
}

// coldFor makes Read announce at least so many more batches.
func (t *Table) coldFor(batches int64) {
	if cold := t.cold.Load(); cold < batches {
		t.cold.CompareAndSwap(cold, batches)
	}
}

// announceFixed adds all of a run that is found without reading the file.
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
		if p.copied == nil { // a copy fits in memory
			file.Announce(pages, n.record.values[p.column].Stored(n.row, end, p.stride))
		}
	}
}

// announceRagged adds the values of a run in the ragged columns.
func (r *reader) announceRagged(pages *inflight.Pages, n *run) {
	for _, i := range r.alone {
		values := &n.record.values[i]
		for row := n.row; row < n.row+n.rows && r.fields[i].Ragged(); row++ {
			if begin, end, ok := values.Row(row); ok { // or else layout reports it
				n.record.file.Announce(pages, values.Stored(begin, min(end, begin+r.lists[i].Most), r.sizes[i]))
			}
		}
	}
}

// announceOffsets loads the offsets of a ragged column for the rows from first up to end.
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
