package view

import (
	"context"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
)

// This file implements bucketing by lengths that the user provides, as an array or a numeric column. For
// bucketing by the number of tokens, see bucket.go.

// explicitLengthsMarker is stored in place of the token column's name if the user has provided the lengths.
const explicitLengthsMarker = "*"

// bucketByLengths groups rows of similar length into buckets, taking the lengths from b.Lengths or from the numeric
// column b.Column.
func (s *Set) bucketByLengths(b Bucketing) (*Set, error) {
	// Bucketing requires the same rows in every epoch. If s is weighted, freeze one epoch's samples.
	fixed := s.Freeze()
	if fixed.numSamples > math.MaxInt32 {
		return nil, fixed.errorf("cannot bucket %d rows: the maximum is %d; bucket smaller subsets and then mix them",
			fixed.numSamples, math.MaxInt32)
	}
	tables := fixed.tables()
	cfg := groups.Config{
		Strategy:  groups.GivenLengths,
		GivenSize: b.Size,
		Name:      fixed.name,
		Shards:    fixed.sizes.Shards,
		Options:   tables[0].opts,
	}
	// cfg.Version identifies the lengths in the plan's cache key. cfg.Given loads them if the plan must be computed.
	if b.Lengths != nil {
		cfg.Version = fmt.Sprint(b.Size, " ", hashNumbers(b.Lengths))
		cfg.Given = func(context.Context) ([]float64, error) { return b.Lengths, nil }
	} else {
		cfg.Version = stabletext.Sprintf("%v %q %s", b.Size, b.Column, fixed.Version())
		cfg.Given = func(ctx context.Context) ([]float64, error) { return fixed.readLengthColumn(ctx, b.Column) }
	}
	for _, t := range tables {
		t.tokenColumn = explicitLengthsMarker
	}
	buckets, err := fixed.planGroups(cfg)
	if err != nil {
		return nil, err
	}
	// Record the buckets for checkpoints, so that resuming detects a change.
	buckets.addProperty("%d buckets of size %v by given lengths (%08x)", buckets.numSamples, b.Size, buckets.plan.Checksum())
	return buckets, nil
}

// hasNumberColumn reports whether the table stores a scalar numeric column with the given name. The column may be a
// struct field and need not be selected for reading.
func (t *sourceTable) hasNumberColumn(column string) bool {
	// The type is known if the table reads the column, unless Options.Whole hides it behind the generic kind "value".
	i := columnIndex(t.Columns(), column)
	if isTypeKnown := i >= 0 && t.Columns()[i].Kind != "value"; isTypeKnown {
		return isNumber(t.Columns()[i])
	}
	// Otherwise open the column separately, which succeeds only if it has suitable numbers.
	lengthTable, err := t.openLengthColumn(column)
	if err != nil {
		return false
	}
	lengthTable.Close()
	return true
}

// openLengthColumn opens a second reader for the table that reads only the named column of row lengths, including its
// null flags.
func (t *sourceTable) openLengthColumn(column string) (Table, error) {
	opts := t.optionsForColumns([]string{column})
	opts.Nulls = true
	opts.MaxLength = 0 // this option is an error without a list column to truncate
	lengthTable, err := t.open(opts)
	if err != nil {
		return nil, err
	}
	if err := t.checkLengthColumn(lengthTable, column); err != nil {
		lengthTable.Close()
		return nil, err
	}
	return lengthTable, nil
}

// checkLengthColumn checks that lengthTable consists of a single numeric column with one value per row of t. It rejects
// 16-bit floats, which are too imprecise for row lengths.
func (t *sourceTable) checkLengthColumn(lengthTable Table, column string) error {
	columns := lengthTable.Columns()
	if len(columns) != 1 || !isNumber(columns[0]) {
		return fmt.Errorf("pipeline: dataset %s has no scalar numeric column named %q", t.name, column)
	}
	if c := columns[0]; c.Type == batch.Float16 || c.Type == batch.BFloat16 {
		return fmt.Errorf("pipeline: %s: cannot use column %v for row lengths because 16-bit floats are not precise "+
			"enough; pass the lengths as an array", t.name, c.Field)
	}
	if lengthTable.Len() != t.Len() {
		return fmt.Errorf("pipeline: cannot bucket dataset %s: it has %d rows (not counting skipped bad rows), "+
			"but length column %q has %d values; pass the lengths as an array", t.name, t.Len(), column, lengthTable.Len())
	}
	return nil
}

// readLengthColumn returns the value of a numeric column for each sample. A null without a fill value becomes NaN.
func (s *Set) readLengthColumn(ctx context.Context, column string) ([]float64, error) {
	if s.hasRemoteFiles() {
		s.warn(fmt.Sprintf("%s: each machine downloads all of column %q once to find the lengths of %d rows; "+
			"formats such as tar are downloaded in full. To avoid the download, pass the lengths as an array",
			s.name, column, s.numSamples))
	}
	lengthTables := map[*sourceTable]Table{}
	for _, t := range s.tables() {
		lengthTable, err := t.openLengthColumn(column)
		if err != nil {
			return nil, err
		}
		defer lengthTable.Close()
		lengthTables[t] = lengthTable
	}
	chunkRows, readers := 1<<14, 8
	for t := range lengthTables {
		if t.isCustom() { // user code may be slow, so divide even a few rows among the readers
			chunkRows, readers = customChunkRows, t.customSource().limit.concurrency(ctx, readers)
		}
	}
	lengths := make([]float64, s.numSamples)
	chunks := (s.numSamples + chunkRows - 1) / chunkRows
	err := parallel.For(ctx, chunks, readers, func(ctx context.Context, chunk int) error {
		next, end := chunk*chunkRows, min(s.numSamples, (chunk+1)*chunkRows)
		for next < end { // a chunk may span several tables
			t, rows := s.rowsInSameTable(next, end)
			if err := t.readLengthsInto(ctx, lengths[next:], lengthTables[t], rows); err != nil {
				return err
			}
			next += len(rows)
		}
		return nil
	})
	return lengths, err
}

// rowsInSameTable maps the samples in [first, end) to rows of their source table, stopping at the first sample that
// belongs to a different table. It returns the table and the rows.
func (s *Set) rowsInSameTable(first, end int) (t *sourceTable, rows []int) {
	for sample := first; sample < end; sample++ {
		leaf, row := s.resolveSample(sample)
		if t != nil && leaf.table != t {
			break
		}
		t, rows = leaf.table, append(rows, row)
	}
	return t, rows
}

// readLengthsInto reads the given rows from lengthTable, whose only column holds row lengths, and stores the length of
// rows[i] in lengths[i].
func (t *sourceTable) readLengthsInto(ctx context.Context, lengths []float64, lengthTable Table, rows []int) error {
	if custom, ok := lengthTable.(*customTable); ok {
		// Custom data may have unreadable rows, which count against Options.SkipBad. Their lengths stay 0, and b has
		// only the other rows: its row k is rows[goodIndexes[k]].
		return custom.readGoodRows(ctx, rows, t.recordUnmeasuredRow, func(b *batch.Batch, goodIndexes []int) {
			goodLengths := t.appendLengths(nil, b)
			for k, length := range goodLengths {
				lengths[goodIndexes[k]] = length
			}
		})
	}
	b, err := lengthTable.Read(ctx, batch.Step{Samples: rows})
	if err != nil {
		return fmt.Errorf("pipeline: %s: failed to read the row lengths: %w", t.name, err)
	}
	defer b.Release()
	t.appendLengths(lengths[:0], b) // fills lengths in place, since it has room for all rows
	return nil
}

// appendLengths appends the values of a single-column batch to dst, with NaN for nulls that have no fill value.
func (t *sourceTable) appendLengths(dst []float64, b *batch.Batch) []float64 {
	column := b.Layout.Fields()[0].Name
	values := batch.Append(dst, b.Column(column))
	_, filled := t.fillValue(column)
	for k, null := range b.Nulls[column] {
		if null.Any() && !filled {
			values[len(dst)+k] = math.NaN()
		}
	}
	return values
}
