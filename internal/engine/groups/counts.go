package groups

import (
	"context"
	"fmt"
	"hash/crc32"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// A Plan divides the documents into ranges called windows, and arranges each window into groups (packed rows or
// buckets). This file counts the groups of each window, which is all that the Plan needs in order to number them.

// Counts holds the number of groups (packed rows or buckets) and tokens in each window of documents. It is embedded in
// Plan.
//
// The strategy GivenLengths, whose lengths come from the user, counts no tokens. It stores a checksum of each
// window's lengths in Tokens, so that a resumed run can detect a change.
type Counts struct {
	Groups, Tokens []int
	TooLong        int `json:",omitempty"` // the documents of all windows that Config.Drop omits
}

// Checksum returns a hash of the counts.
func (c Counts) Checksum() uint32 {
	return crc32.Checksum(fmt.Append(nil, c.Groups, c.Tokens), castagnoli)
}

// ensureCounts loads p.Counts from the disk cache, or computes and caches it. Only one process per machine does the
// computation, while the others wait for its result. If Config.InMemory disables the cache, every process computes it.
func (p *Plan) ensureCounts(ctx context.Context) error {
	if p.cfg.InMemory {
		return p.computeCounts(ctx)
	}
	load := func() error { return p.store.loadCounts(&p.Counts) }
	triedCounting := false
	build := func(_ error) error { // the argument says why load failed
		triedCounting = true
		return p.countAndSave(ctx)
	}
	lock := p.store.buildLock(func(why string) { p.reportProgress(storage.Progress{Waiting: why}) })
	err := cachedir.Ensure(ctx, lock, load, build) // if load fails, this calls build under the lock
	if err == nil || triedCounting || ctx.Err() != nil {
		return err
	}
	// Ensure failed before it called build, so it could not take the lock. The cache may be read-only: count anyway.
	return p.countAndSave(ctx)
}

func (p *Plan) countAndSave(ctx context.Context) error {
	if err := p.computeCounts(ctx); err != nil {
		return err
	}
	p.store.saveCounts(p.Counts)
	return nil
}

// windowCounts holds the totals for one range of documents: packed rows or batches, tokens, and dropped documents.
type windowCounts struct{ groups, tokens, tooLong int }

// A histogramFunc returns the number of documents of each length in a shard.
type histogramFunc func(shard int) (map[int]int, error)

// computeCounts counts the dataset's tokens and packed rows (or batches) in parallel, and stores the totals in
// p.Counts. It reports progress to the user's callback.
func (p *Plan) computeCounts(ctx context.Context) (err error) {
	var histogramOf histogramFunc // nil if the dataset stores no histograms
	if openHistograms := p.cfg.Stored; openHistograms != nil {
		if histogramOf, err = openHistograms(); err != nil {
			return err
		}
	}
	p.Counts = Counts{Groups: make([]int, len(p.windows)), Tokens: make([]int, len(p.windows))}
	var windowsDone, documentsDone, tooLong atomic.Int64
	workers := min(8, 2*cores.FromContext(ctx))
	err = parallel.For(ctx, len(p.windows), workers, func(ctx context.Context, i int) error {
		counts, err := p.countWindow(ctx, i, histogramOf)
		p.Groups[i], p.Tokens[i] = counts.groups, counts.tokens
		tooLong.Add(int64(counts.tooLong))
		p.reportProgress(storage.Progress{
			Done:  int(windowsDone.Add(1)),
			Parts: len(p.windows),
			Rows:  int(documentsDone.Add(int64(p.windows[i].documents()))),
		})
		return err
	})
	p.TooLong = int(tooLong.Load())
	return err
}

// countWindow counts the tokens and packed rows (or batches) in window i, a range of documents that are packed
// together. It uses stored length histograms if histogramOf is not nil and the window consists of whole shards.
// Otherwise it reads the lengths and packs the documents.
func (p *Plan) countWindow(ctx context.Context, i int, histogramOf histogramFunc) (windowCounts, error) {
	// A histogram describes a whole shard, so the window must consist of whole shards.
	if w := p.windows[i]; histogramOf != nil && w.hasOnlyWholeShards() {
		return p.countFromHistograms(w, histogramOf)
	}
	planned, tokens, err := p.planWindow(ctx, i) // planned.ends has one entry per group
	return windowCounts{groups: len(planned.ends), tokens: tokens, tooLong: planned.tooLong}, err
}

// countFromHistograms counts the tokens and packed rows in the document range w, using each shard's stored histogram of
// document lengths instead of reading the documents.
func (p *Plan) countFromHistograms(w *window, histogramOf histogramFunc) (counts windowCounts, err error) {
	histogram := map[int]int{}
	for _, shard := range w.wholeShards {
		shardHistogram, err := histogramOf(shard)
		if err != nil {
			return windowCounts{}, err
		}
		for length, documents := range shardHistogram {
			if p.cfg.Drop && length > p.cfg.Size {
				counts.tooLong += documents
			} else {
				histogram[length] += documents
			}
		}
	}
	counts.groups, counts.tokens = p.cfg.Strategy.countPacked(histogram, p.cfg.Size)
	return counts, nil
}

// reportProgress passes progress to the user's callback, if there is one.
func (p *Plan) reportProgress(progress storage.Progress) {
	if show := p.cfg.Options.Progress; show != nil {
		progress.Source = "the lengths of " + p.cfg.Name
		show(progress)
	}
}
