package storage

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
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

// histogramLoader reads the stored sequence-length histograms of a table. It returns nil if there are none.
type histogramLoader func(context.Context) ([]histogram.Shard, error)

// newHistogramLoader returns a function that reads the dataset's sequence-length histograms on demand. openCtx
// supplies the settings for remote files; its cancellation is ignored.
func newHistogramLoader(openCtx context.Context, found *discover.Found) histogramLoader {
	files, index := found.ArrowFiles(), found.Index
	return func(caller context.Context) ([]histogram.Shard, error) {
		ctx, cancel := context.WithCancelCause(context.WithoutCancel(openCtx))
		defer cancel(nil)
		defer context.AfterFunc(caller, func() { cancel(context.Cause(caller)) })()
		if index != nil {
			return index.ReadLengths(ctx)
		}
		return discover.Histograms(ctx, files)
	}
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
