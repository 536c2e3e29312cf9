package view

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/pipeline/internal/groups"
	"github.com/shardfeed/shardfeed/shards"
)

// This file implements bucketing by lengths that the user provides, as an array or a numeric column. For
// bucketing by the number of tokens, see bucket.go.

// givenLengths is stored in place of the token column's name if the user has provided the lengths.
const givenLengths = "*"

// bucketByLengths returns buckets for the lengths in b.Lengths, or in a column of numbers.
func (s *Set) bucketByLengths(b Bucketing) (*Set, error) {
	s = s.freezeDrawFor("bucket") // the plan requires the same rows in every epoch, even if s is weighted
	if s.n > math.MaxInt32 {
		return nil, s.errorf("cannot bucket %d rows: the maximum is %d; bucket smaller subsets and then mix them",
			s.n, math.MaxInt32)
	}
	tables := s.tables()
	opts := tables[0].opts
	cfg := groups.Config{Strategy: groups.GivenLengths, GivenSize: b.Size, Name: s.name, Shards: s.sizes.Shards, Options: opts}
	// Version identifies the lengths in the plan's cache key. Given loads them if the plan must be computed.
	if b.Lengths != nil {
		cfg.Version = fmt.Sprint(b.Size, " ", digest(b.Lengths))
		cfg.Given = func(context.Context) ([]float64, error) { return b.Lengths, nil }
	} else {
		cfg.Version = fmt.Sprintf("%v %q %s", b.Size, b.Column, s.Version())
		cfg.Given = func(ctx context.Context) ([]float64, error) { return s.readLengths(ctx, b.Column) }
	}
	for _, t := range tables {
		t.tokenColumn = givenLengths
	}
	buckets, err := s.planGroups(cfg)
	if err != nil {
		return nil, err
	}
	buckets.traits = buckets.withFact("%d buckets of size %v by given lengths (%08x)", buckets.n, b.Size, buckets.plan.Checksum())
	return buckets, nil
}

// isNumber reports whether a column has a single number in each row.
func isNumber(c shards.Column) bool { return c.Kind == "number" && len(c.Shape) == 0 }

// hasNumbers reports whether the files have a column with one number for each row. That may be a
// field of a struct, or a column that batches leave out.
func (t *table) hasNumbers(column string) bool {
	if i := columnIndex(t.Columns(), column); i >= 0 && t.Columns()[i].Kind != "value" {
		return isNumber(t.Columns()[i])
	}
	// The column is not selected, or Options.Whole hides its type. Find out by opening it separately.
	numbers, err := t.openNumbers(column)
	if err == nil {
		numbers.Close()
	}
	return err == nil
}

// openNumbers reopens the table with only the given numeric column, and with null tracking enabled.
func (t *table) openNumbers(column string) (Table, error) {
	opts := t.opts
	opts.Columns = []string{column}
	opts.Nulls = true
	opts.Whole = false
	opts.MaxLength = 0
	opts.Pad, opts.Alloc, opts.Matrices, opts.FillText = nil, nil, nil, nil
	opts.Fill = maps.Clone(opts.Fill)
	// Keep only the fill values that apply to this column: its own, and the default "*".
	maps.DeleteFunc(opts.Fill, func(name string, _ float64) bool { return name != "*" && name != column })
	numbers, err := t.open(opts)
	switch {
	case err != nil:
		return nil, err
	case len(numbers.Columns()) != 1 || !isNumber(numbers.Columns()[0]):
		err = fmt.Errorf("pipeline: dataset %s has no scalar numeric column named %q", t.name, column)
	case numbers.Columns()[0].Type == batch.Float16 || numbers.Columns()[0].Type == batch.BFloat16:
		err = fmt.Errorf("pipeline: %s: cannot use column %v for row lengths because 16-bit floats are not precise "+
			"enough; pass the lengths as an array", t.name, numbers.Columns()[0].Field)
	case numbers.Len() != t.Len():
		err = fmt.Errorf("pipeline: cannot bucket dataset %s: after skipping bad rows, it has %d rows, "+
			"but length column %q has %d values; pass the lengths as an array",
			t.name, t.Len(), column, numbers.Len())
	default:
		return numbers, nil
	}
	numbers.Close()
	return nil, err
}

// readLengths returns the values of a column of numbers. A null without a fill value becomes NaN.
func (s *Set) readLengths(ctx context.Context, column string) ([]float64, error) {
	if slices.ContainsFunc(s.Tables(), (*shards.Table).Remote) {
		s.warn(fmt.Sprintf("%s: each machine downloads all of column %q once to find the lengths of %d rows; "+
			"formats such as tar are downloaded in full. To avoid the download, pass the lengths as an array",
			s.name, column, s.n))
	}
	lengthTables := map[*table]Table{}
	for _, t := range s.tables() {
		numbers, err := t.openNumbers(column)
		if err != nil {
			return nil, err
		}
		defer numbers.Close()
		lengthTables[t] = numbers
	}
	const chunkRows, readers = 1 << 14, 8
	lengths := make([]float64, s.n)
	chunks := (s.n + chunkRows - 1) / chunkRows
	err := parallel.For(ctx, chunks, readers, func(ctx context.Context, i int) error {
		first, end := i*chunkRows, min(s.n, (i+1)*chunkRows)
		for first < end {
			t, rows := s.rowsOfOneTable(first, end)
			if err := t.readNumbers(ctx, lengthTables[t], rows, lengths[first:]); err != nil {
				return err
			}
			first += len(rows)
		}
		return nil
	})
	return lengths, err
}

// rowsOfOneTable maps samples first to end-1 to table rows, and stops at the first sample that is in a different
// table. For custom data, it returns at most ownChunk rows.
func (s *Set) rowsOfOneTable(first, end int) (t *table, rows []int) {
	for sample := first; sample < end; sample++ {
		leaf, row := s.find(sample)
		if t != nil && leaf.table != t {
			break
		}
		if len(rows) == ownChunk && t.isOwn() {
			break
		}
		t, rows = leaf.table, append(rows, row)
	}
	return t, rows
}

// readNumbers reads rows of numbers, a table opened by openNumbers, and stores their values in to.
func (t *table) readNumbers(ctx context.Context, numbers Table, rows []int, to []float64) error {
	if own, ok := numbers.(*ownTable); ok {
		// Custom data may have bad rows, which skipLength counts against Options.SkipBad. The batch contains only
		// the good ones, and its row k is rows[indexes[k]].
		return own.readGood(ctx, rows, t.skipLength, func(b *batch.Batch, indexes []int) {
			for k, length := range t.numbersOf(b, nil) {
				to[indexes[k]] = length
			}
		})
	}
	b, err := numbers.Read(ctx, batch.Step{Samples: rows})
	if err != nil {
		return fmt.Errorf("pipeline: %s: failed to read the row lengths: %w", t.name, err)
	}
	defer b.Release()
	t.numbersOf(b, to) // writes into to
	return nil
}

// numbersOf returns the values of a single-column batch, with NaN for unfilled nulls. It reuses to if that is
// large enough.
func (t *table) numbersOf(b *batch.Batch, to []float64) []float64 {
	column := b.Layout.Fields()[0].Name
	to = batch.Append(to[:0], b.Column(column))
	_, filled := t.fillOf(column)
	for k, null := range b.Nulls[column] {
		if null.Any() && !filled {
			to[k] = math.NaN()
		}
	}
	return to
}
