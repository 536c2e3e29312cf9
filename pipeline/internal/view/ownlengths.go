package view

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/rows/padding"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
)

// This file measures the row lengths of custom data ("own data", see own.go) for Pack and Bucket. Unlike files,
// custom data has no stored lengths, and no version that would reveal a change.

// ownChunk is the maximum number of rows per call to Data.Read while measuring.
const ownChunk = 256

// withKnownLengths reads all lengths now, and returns a copy of cfg whose callbacks serve them from memory. It also
// sets s.plannedLength, which is later used to detect changed rows.
//
// The plan is not cached on disk. Each Open must read the lengths anyway, so a cache would save little.
func (s *Set) withKnownLengths(cfg groups.Config) (groups.Config, error) {
	ctx := cfg.Options.Context
	cfg.Stored = nil
	cfg.InMemory = true
	if cfg.Strategy == groups.GivenLengths { // the user provides the lengths, so no tokens are counted
		given, err := cfg.Given(ctx)
		s.plannedLength = func(row int) float64 { return given[row] }
		cfg.Given = func(context.Context) ([]float64, error) { return given, nil }
		return cfg, err
	}
	lengths, err := cfg.Lengths(ctx, 0, s.n)
	s.plannedLength = func(row int) float64 { return float64(lengths[row]) }
	cfg.Lengths = func(_ context.Context, first, end int) ([]int, error) { return slices.Clone(lengths[first:end]), nil }
	return cfg, err
}

// measure returns the number of tokens in some rows of own data. Bad rows count against Options.SkipBad.
func (t *table) measure(ctx context.Context, rows []int) ([]int, error) {
	return t.lengths.(*ownTable).lengthsOf(ctx, t.tokenColumn, rows, t.skipLength)
}

// LengthsIn reads the rows to measure them. An unreadable row has length 0.
func (t *ownTable) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	return t.lengthsOf(ctx, column, rowRange(first, end), ignoreBad)
}

// ignoreBad is a skip function for lengthsOf that accepts any number of bad rows.
func ignoreBad(*batch.SampleError) error { return nil }

// lengthsOf returns the lengths of rows, which may contain duplicates. It calls skip for each unreadable row,
// and fails if skip does. Otherwise that row has length 0.
func (t *ownTable) lengthsOf(ctx context.Context, column string, rows []int, skip func(*batch.SampleError) error) ([]int, error) {
	const readers = 4
	distinct := slices.Compact(slices.Sorted(slices.Values(rows)))
	distinctLengths := make([]int, len(distinct))
	chunks := (len(distinct) + ownChunk - 1) / ownChunk
	err := parallel.For(ctx, chunks, readers, func(ctx context.Context, chunk int) error {
		first := chunk * ownChunk
		end := min(len(distinct), first+ownChunk)
		return t.readGood(ctx, distinct[first:end], skip, func(b *batch.Batch, indexes []int) {
			lists := cellsOf(b.Column(column))
			for k, at := range indexes {
				_, distinctLengths[first+at] = lists.row(k)
			}
		})
	})
	if err != nil || slices.Equal(rows, distinct) {
		return distinctLengths, err
	}
	// Restore the caller's order and duplicates. intervalIndex finds a row's index by binary search.
	lengths := make([]int, len(rows))
	for i, row := range rows {
		lengths[i] = distinctLengths[intervalIndex(distinct, row)]
	}
	return lengths, nil
}

// readGood reads rows, and retries without each bad row after reporting it to skip. It then calls use with the
// batch of good rows and their indexes in rows.
func (t *ownTable) readGood(ctx context.Context, rows []int, skip func(*batch.SampleError) error, use func(b *batch.Batch, indexes []int)) error {
	for indexes := rowRange(0, len(rows)); len(indexes) > 0; {
		asked := rowsAt(rows, indexes)
		b, err := t.Read(ctx, batch.Step{Samples: asked})
		if err == nil {
			use(b, indexes)
			b.Release()
			return nil
		}
		if ctx.Err() != nil { // user code may report cancellation as a bad row
			return context.Cause(ctx)
		}
		bad, ok := isBadRow(err)
		if !ok || !slices.Contains(asked, bad.Sample) {
			return fmt.Errorf("%w (while reading the row lengths)", err)
		}
		if err := skip(bad); err != nil {
			return err
		}
		indexes = slices.DeleteFunc(indexes, func(i int) bool { return rows[i] == bad.Sample })
	}
	return nil
}

// skipLength counts a bad row of own data whose length is needed. It fails if there are too many.
func (t *table) skipLength(bad *batch.SampleError) error {
	s := t.ownSource()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unmeasured[bad.Sample] {
		return nil
	}
	if len(s.unmeasured) >= t.opts.SkipBad {
		return fault.Optionf("pipeline: the number of bad rows exceeds Options.SkipBad (%d): %w", t.opts.SkipBad, bad)
	}
	s.unmeasured[bad.Sample] = true
	t.opts.Warn(fmt.Sprintf("treating a bad row as empty (it is dropped when packing and replaced when bucketing): %v", bad.Err))
	if t.use.packs() && t.opts.Skipped != nil { // with buckets, the row is reported later, when its batch is read
		t.opts.Skipped(bad)
	}
	return nil
}

// WarnOfUnmeasured warns if any rows could not be measured, because the ranks' plans may then differ.
func (s *Set) WarnOfUnmeasured() {
	for _, t := range s.tables() {
		if t.isOwn() && len(t.ownSource().unmeasured) > 0 {
			t.opts.Warn(fmt.Sprintf("%s: this rank found %d bad row(s). If other ranks find different bad rows, "+
				"valid rows may be duplicated or skipped; select only the valid rows before packing or bucketing",
				t.name, len(t.ownSource().unmeasured)))
		}
	}
}

// warnOfChangedLengths warns, once for each table, if the length of a row of custom data has changed since its bucket
// was planned. g contains the rows of a step, as one batch per table.
func (r *Reader) warnOfChangedLengths(g *gather) {
	for i, t := range g.tables {
		if !t.isOwn() || g.batches[i] == nil {
			continue
		}
		if columnIndex(t.Columns(), t.ownSource().bucketedBy) < 0 {
			continue // the lengths do not come from a column of the batch
		}
		lengths := lengthsInColumn(g.batches[i].Column(t.ownSource().bucketedBy))
		// Each ref is one row of the step. ref.row is its index in the table's batch, and therefore in lengths.
		for _, ref := range g.refs {
			if ref.table != i {
				continue
			}
			// Each source has its own planned lengths, but ref.sample numbers the rows of all sources end to end.
			source := intervalIndex(r.rows.childStarts, ref.sample)
			rowInSource := ref.sample - r.rows.childStarts[source]
			planned := r.rows.children[source].plannedLength(rowInSource)
			if lengths[ref.row] != planned {
				r.warned.Do("length "+t.name, func() {
					t.opts.Warn(fmt.Sprintf("the length of row %d of %s has changed from %v to %v, "+
						"so buckets may exceed their size limit or contain more padding; "+
						"keep row lengths constant, or reopen the dataset",
						g.rows[i][ref.row], t.name, planned, lengths[ref.row]))
				})
			}
		}
	}
}

// lengthsInColumn returns the values of a column of numbers, or the lengths of its lists.
func lengthsInColumn(c batch.Column) []float64 {
	lengths := make([]float64, 0, c.Rows)
	if len(c.Shape) == 0 {
		return batch.Append(lengths, c)
	}
	lists := cellsOf(c)
	for row := range c.Rows {
		_, n := lists.row(row)
		lengths = append(lengths, float64(n))
	}
	return lengths
}

// locateInvalidLength extends an error about an invalid or oversized row length with the row's source and its number
// there. Package groups knows only the row's number within the set.
func (s *Set) locateInvalidLength(err error, cfg groups.Config) error {
	isBucketing := cfg.Strategy == groups.Buckets || cfg.Strategy == groups.GivenLengths
	if !isBucketing || s.plannedLength == nil { // only the lengths of custom data are in memory
		return err
	}
	if s.table != nil { // in a leaf, the error already has the right row number
		return err
	}
	sizeLimit := max(cfg.GivenSize, float64(cfg.Size)) // only one of the two is set
	for sample := range s.n {
		length := s.plannedLength(sample)
		if cfg.Strategy == groups.Buckets {
			length = float64(padding.Length(int(length), cfg.Options.PadMultiple))
		}
		isValid := length >= 0 && length <= sizeLimit // false for NaN
		if !isValid {
			leaf, row := s.find(sample)
			return fmt.Errorf("%w (row %d corresponds to row %d of %s)", err, sample, row, leaf.table.name)
		}
	}
	return err
}
