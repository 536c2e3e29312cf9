package view

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
)

// This file measures the row lengths of custom data (a user's implementation of pipeline.Data) for Pack and Bucket.
// Unlike files, custom data has no stored lengths, so its rows must be read, and some of them may fail.

// customChunkRows is the maximum number of rows to read from a custom dataset at once when measuring row lengths.
const customChunkRows = 256

// preloadLengths reads the lengths of all rows and returns a copy of cfg that serves them from memory. It also saves
// the lengths in s so that rows that change later can be detected.
func (s *Set) preloadLengths(cfg groups.Config) (groups.Config, error) {
	ctx := cfg.Options.Context
	cfg.Stored = nil // custom data has no stored lengths
	// Do not cache the plan on disk. That would save little, because each run must read the lengths anyway.
	cfg.InMemory = true
	if cfg.Strategy == groups.GivenLengths { // the user provides the lengths, so no tokens are counted
		given, err := cfg.Given(ctx) // call the original callback once, and then replace it
		s.plannedLength = func(row int) float64 { return given[row] }
		cfg.Given = func(context.Context) ([]float64, error) { return given, nil }
		return cfg, err
	}
	lengths, err := cfg.Lengths(ctx, 0, s.numSamples)
	s.plannedLength = func(row int) float64 { return float64(lengths[row]) }
	cfg.Lengths = func(_ context.Context, first, end int) ([]int, error) { return slices.Clone(lengths[first:end]), nil }
	return cfg, err
}

// A badRowHandler is called for each unreadable row. It returns nil to skip the row, or an error to stop reading.
type badRowHandler func(*batch.SampleError) error

// ignoreBadRow is a badRowHandler that silently skips every unreadable row.
func ignoreBadRow(*batch.SampleError) error { return nil }

// recordUnmeasuredRow records and warns about a row whose length could not be read. It returns an error once more than
// Options.SkipBad distinct rows have failed.
func (t *sourceTable) recordUnmeasuredRow(bad *batch.SampleError) error {
	s := t.customSource()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unmeasuredRows[bad.Sample] {
		return nil
	}
	if len(s.unmeasuredRows) >= t.opts.SkipBad {
		return fault.Optionf("pipeline: the number of bad rows exceeds Options.SkipBad (%d): %w", t.opts.SkipBad, bad)
	}
	s.unmeasuredRows[bad.Sample] = true
	t.opts.Warn(fmt.Sprintf("treating a bad row as empty (it is dropped when packing, and replaced or dropped when bucketing): %v", bad.Err))
	// Packing drops the row permanently, so report it now. A bucketed row is reported later, when its batch is read.
	if t.readMode.isPacked() && t.opts.Skipped != nil {
		t.opts.Skipped(bad)
	}
	return nil
}

// measureCustomRows returns the token counts of the given rows of a custom dataset. It tolerates up to Options.SkipBad
// unreadable rows, which are given length 0.
func (t *sourceTable) measureCustomRows(ctx context.Context, rows []int) ([]int, error) {
	return t.lengthReader.(*customTable).readLengths(ctx, t.tokenColumn, rows, t.recordUnmeasuredRow)
}

// LengthsIn reads the rows to measure them. An unreadable row has length 0.
func (t *customTable) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	return t.readLengths(ctx, column, rowRange(first, end), ignoreBadRow)
}

// readLengths returns the list lengths in the named column for the given rows, which may contain duplicates. Unreadable
// rows are passed to onBadRow and given length 0.
func (t *customTable) readLengths(ctx context.Context, column string, rows []int, onBadRow badRowHandler) ([]int, error) {
	distinct := slices.Compact(slices.Sorted(slices.Values(rows)))
	distinctLengths, err := t.measureInChunks(ctx, column, distinct, onBadRow)
	if err != nil || slices.Equal(rows, distinct) {
		return distinctLengths, err
	}
	// Restore the caller's order and duplicates.
	lengths := make([]int, len(rows))
	for i, row := range rows {
		index, _ := slices.BinarySearch(distinct, row)
		lengths[i] = distinctLengths[index]
	}
	return lengths, nil
}

// measureInChunks reads the given rows in parallel chunks and returns the lengths of their lists in the named column.
func (t *customTable) measureInChunks(ctx context.Context, column string, rows []int, onBadRow badRowHandler) ([]int, error) {
	const minDefaultReaders = 4
	readers := t.limit.concurrency(ctx, minDefaultReaders)
	lengths := make([]int, len(rows))
	chunks := (len(rows) + customChunkRows - 1) / customChunkRows
	err := parallel.For(ctx, chunks, readers, func(ctx context.Context, chunk int) error {
		first := chunk * customChunkRows
		end := min(len(rows), first+customChunkRows)
		chunkLengths := lengths[first:end]
		return t.readGoodRows(ctx, rows[first:end], onBadRow, func(b *batch.Batch, goodIndexes []int) {
			lists := newListColumn(b.Column(column))
			for k, index := range goodIndexes {
				_, chunkLengths[index] = lists.row(k)
			}
		})
	})
	return lengths, err
}

// readGoodRows reads the given rows, passing unreadable ones to onBadRow and retrying without them. It then calls fn
// with the resulting batch, whose row k is rows[goodIndexes[k]]. If no row is readable, fn is not called.
func (t *customTable) readGoodRows(ctx context.Context, rows []int, onBadRow badRowHandler, fn func(b *batch.Batch, goodIndexes []int)) error {
	remaining := rowRange(0, len(rows)) // indexes into rows
	for len(remaining) > 0 {
		requested := rowsAt(rows, remaining)
		b, err := t.limit.call(ctx, t.Read, requested)
		if err == nil {
			fn(b, remaining)
			b.Release()
			return nil
		}
		if ctx.Err() != nil { // check this first, because user code may misreport cancellation as a bad row
			return context.Cause(ctx)
		}
		badRows := extractRowErrors(err, requested)
		if len(badRows) == 0 {
			return fmt.Errorf("%w (while reading the row lengths)", err)
		}
		for _, bad := range badRows {
			if err := onBadRow(bad); err != nil {
				return err
			}
			remaining = slices.DeleteFunc(remaining, func(i int) bool { return rows[i] == bad.Sample })
		}
	}
	return nil
}

// extractRowErrors returns the errors within err that blame one of the requested rows, so that the caller can retry
// without those rows. A row may be listed twice. It returns nil unless the first error is a permanent failure of such a
// row.
func extractRowErrors(err error, requested []int) (badRows []*batch.SampleError) {
	asRequestedRow := func(err error) (*batch.SampleError, bool) {
		bad, isBadRow := asBadRow(err)
		return bad, isBadRow && slices.Contains(requested, bad.Sample)
	}
	first, ok := asRequestedRow(err)
	if !ok {
		return nil
	}
	if attempt := partial.Take[batch.SampleError](err); attempt.Describes(requested) {
		for _, other := range attempt.Others {
			if bad, ok := asRequestedRow(other); ok {
				badRows = append(badRows, bad)
			}
		}
	}
	// The message of a joined error lists all rows. It comes last, so that each row is reported with its own message.
	return append(badRows, first)
}
