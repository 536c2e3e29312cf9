package storage

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// LengthsIn returns the lengths of rows first to end-1 in a list column, after truncation to Options.MaxLength
// and before padding. It accesses only the shards that contain these rows, and may be called concurrently with Read.
func (t *Table) LengthsIn(ctx context.Context, column string, first, end int) ([]int, error) {
	i, err := t.listColumnIndex(column)
	if err != nil {
		return nil, err
	}
	if first < 0 || end < first || end > t.Len() {
		return nil, fmt.Errorf("shards: rows %d to %d are out of range: the dataset has %d rows", first, end, t.Len())
	}
	if c := t.columns[i]; !c.Ragged() {
		return slices.Repeat(c.Shape[:1], end-first), nil
	}
	lengths := make([]int, end-first)
	if err := t.rows.ReadLengths(ctx, i, first, lengths); err != nil {
		return nil, t.wrapLostError(ctx, err)
	}
	if limit := t.lengthLimit(column); limit < math.MaxInt {
		for k, n := range lengths {
			lengths[k] = min(n, limit)
		}
	}
	return lengths, nil
}

// StoredLengths returns a function that gives the histogram of sequence lengths in one shard of a list column, as a map
// from length to row count. Shards are numbered as in [Table.Rows], and lengths are defined as in [Table.LengthsIn].
// The function is safe for concurrent use. No data file is read, so counts is nil if the lengths were not stored.
func (t *Table) StoredLengths(ctx context.Context, column string) (counts func(shard int) (map[int]int, error), err error) {
	i, err := t.listColumnIndex(column)
	if err != nil {
		return nil, err
	}
	c, rows := t.columns[i], t.Rows()
	var groups [][]histogram.Shard
	if c.Ragged() {
		stored, err := t.loadHistograms(ctx)
		groups = histogram.Group(stored, rows)
		if err != nil || groups == nil || !slices.Contains(histogram.Columns(stored), column) {
			return nil, err
		}
	}
	return func(shard int) (map[int]int, error) {
		switch {
		case shard < 0 || shard >= len(rows):
			return nil, fmt.Errorf("shards: shard %d is out of range: the dataset has %d shards", shard, len(rows))
		case rows[shard] == 0:
			return map[int]int{}, nil
		case !c.Ragged():
			return map[int]int{c.Shape[0]: rows[shard]}, nil
		}
		counts, err := histogram.Sum(groups[shard], column, t.lengthLimit(column))
		if err != nil {
			return nil, fmt.Errorf("shards: cannot read the sequence lengths of column %q of shard %d: %w; write or "+
				"index the dataset again", column, shard, err)
		}
		return counts, nil
	}, nil
}

// listColumnIndex returns the index of the named column, or an error if the column is missing or does not contain
// lists of numbers or booleans.
func (t *Table) listColumnIndex(name string) (int, error) {
	var lists []string
	for i, c := range t.columns {
		if len(c.Shape) == 0 || c.Kind != "number" && c.Kind != "bool" {
			continue
		} else if c.Name == name {
			return i, nil
		}
		lists = append(lists, c.Name)
	}
	if lists == nil {
		return 0, fmt.Errorf("shards: cannot get the sequence lengths of column %q: no column contains lists of numbers; "+
			"tokenize text first", name)
	}
	return 0, fmt.Errorf("shards: column %q is missing or does not contain lists of numbers; choose one of %q", name, lists)
}

// findFixedLists sets Traits.FixedLists, and exempts those lists from truncation. It must run before t is shared.
func (t *Table) findFixedLists(opts Options) error {
	if opts.MaxLength == 0 && opts.PadMultiple == 0 {
		return nil
	}
	var loadHistograms discover.HistogramLoader
	if t.isRemote { // measuring the rows would download a shard
		loadHistograms = t.loadHistograms
	}
	lists, err := mapped.MeasureFirstLists(opts.Context, t.rows, opts.MaxLength > 0 && opts.Whole, opts.sequenceColumns(), loadHistograms)
	if fault.IsStorageFailure(err) || opts.Context.Err() != nil {
		return err
	} else if err != nil {
		return nil // the rows are corrupt or lost, which is reported or skipped when they are read
	}
	t.traits.FixedLists = lists.Fixed(opts.sequenceColumns())
	for _, name := range t.traits.SparedLists(opts.MaxLength) {
		opts.exemptions.Add(name)
		t.traits.Corrections = append(slices.Clip(t.traits.Corrections), correction.SparedList.With(name))
	}
	return nil
}

// sequenceColumns returns the columns that the options declare to be of variable length.
func (o Options) sequenceColumns() []string {
	return slices.AppendSeq(slices.Clone(o.Lists), maps.Keys(o.Pad))
}

// lengthLimit returns the length to which the lists of a column are truncated.
func (t *Table) lengthLimit(column string) int {
	if t.maxLength == 0 || t.traits.SparesList(column, t.maxLength) {
		return math.MaxInt
	}
	return t.maxLength
}
