package indexing

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// histograms returns the sequence length histograms of each shard in found. It combines Job.StoredLengths with new
// measurements of the columns in Job.Lengths. If x covers only a share of the files, it logs the measurements and
// returns nil.
func (x *indexer) histograms(ctx context.Context, found *cache.ScanResult) ([]histogram.Shard, error) {
	shards, stored := found.View.Shards, histogram.Columns(x.StoredLengths)
	columns := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(x.Lengths))), func(name string) bool { return slices.Contains(stored, name) })
	if x.share.Parts > 1 {
		_, err := x.measureAll(ctx, found, columns)
		return nil, err
	} else if len(stored)+len(columns) == 0 {
		return nil, nil
	}
	ragged := map[string]bool{}
	for _, c := range format.FromStored(found.View.Columns) {
		if len(c.Shape) > 0 && (c.Kind == ipcfile.Number || c.Kind == ipcfile.Bool) {
			ragged[c.Name] = c.Ragged()
		}
	}
	for _, name := range columns {
		if len(ragged) == 0 {
			return nil, fmt.Errorf("%s: cannot store sequence lengths of column %q: no column contains lists of numbers; "+
				"tokenize the text first", x.Path, name)
		}
		if _, ok := ragged[name]; !ok {
			return nil, fmt.Errorf("%s: cannot store sequence lengths: column %q is missing or does not contain lists of numbers; "+
				"choose one of %q, or tokenize the column first if it contains text", x.Path, name, slices.Sorted(maps.Keys(ragged)))
		}
	}
	measured, err := x.measureAll(ctx, found, slices.DeleteFunc(columns, func(name string) bool { return !ragged[name] }))
	if err != nil {
		return nil, err
	}
	all := make([]histogram.Shard, len(shards))
	for i, rows := range shards {
		all[i] = histogram.Shard{Rows: rows, Columns: map[string]histogram.Counts{}}
	}
	for _, lengths := range [][]histogram.Shard{x.StoredLengths, measured} {
		groups := histogram.Group(lengths, shards)
		for _, name := range histogram.Columns(lengths) {
			if groups == nil {
				return nil, fmt.Errorf("%s: the sequence lengths stored for column %q do not match the data files; "+
					"write the dataset again", x.Path, name)
			}
			for i, group := range groups {
				counts, err := histogram.Sum(group, name, math.MaxInt)
				if err != nil {
					return nil, fmt.Errorf("%s: column %q: %w", x.Path, name, err)
				}
				all[i].Columns[name] = histogram.Encode(counts)
			}
		}
	}
	return all, nil
}

// measureAll returns the sequence length histograms of columns, in row order. Each data part, such as a row group,
// yields one entry for every shard that it overlaps. Parts whose results are already in the scan log are not read
// again.
func (x *indexer) measureAll(ctx context.Context, found *cache.ScanResult, columns []string) ([]histogram.Shard, error) {
	if len(columns) == 0 {
		return nil, nil
	}
	parts, workers, err := found.Parts(columns)
	if err != nil {
		return nil, err
	}
	lengths := make([][]histogram.Shard, len(parts))
	key := func(k int) string {
		return scanlog.Key(parts[k].Key, stabletext.Sprintf("lengths %q %d", columns, parts[k].Rows))
	}
	var missing []int
	for k := range parts {
		if !x.share.Log.Get(key(k), &lengths[k]) {
			missing = append(missing, k)
		}
	}
	var done, rows atomic.Int64
	err = parallel.For(ctx, len(missing), workers, func(ctx context.Context, i int) error {
		k := missing[i]
		part, err := parts[k].Open(ctx)
		for again := err == nil; again; again = errors.Is(err, format.ErrAgain) {
			lengths[k], err = measure(ctx, part, columns, parts[k].Rows)
		}
		if err == nil {
			x.share.Log.Put(key(k), lengths[k])
			x.Options.Progress(progress.Report{Source: x.Path, Done: int(done.Add(1)), Parts: len(missing), Rows: int(rows.Add(int64(sum(parts[k].Rows))))})
		}
		return err
	})
	return slices.Concat(lengths...), err
}

// rowCountChangedError returns the error for a part whose row count has changed since it was scanned.
func rowCountChangedError(part format.Part, moreOrFewer string) error {
	return fmt.Errorf("file %s was changed while it was being indexed: it now has %s rows than expected", part.Name, moreOrFewer)
}

// measure reads part and returns the sequence length histograms of the named columns, with one entry per shard.
// rowsPerShard specifies how many of the part's rows fall in each shard.
func measure(ctx context.Context, part format.Part, names []string, rowsPerShard []int) (lengths []histogram.Shard, err error) {
	counts, shardRows := make([]map[int]int, len(names)), 0
	for i := range counts {
		counts[i] = map[int]int{}
	}
	notes := note.Discard // the warnings are emitted when the dataset is read
	err = part.Read(ctx, notes, func(columns []format.Column) error {
		chosen := make([]format.Column, len(names)) // a missing column is treated as all nulls
		for _, c := range columns {
			if i := slices.Index(names, c.Name); i >= 0 {
				chosen[i] = c
			}
		}
		for row := range columns[0].Rows {
			if len(lengths) == len(rowsPerShard) {
				return rowCountChangedError(part, "more")
			}
			for i := range chosen {
				counts[i][sequenceLength(&chosen[i], row)]++
			}
			shardRows++
			if shardRows == rowsPerShard[len(lengths)] {
				shard := histogram.Shard{Rows: shardRows, Columns: map[string]histogram.Counts{}}
				for i, name := range names {
					shard.Columns[name] = histogram.Encode(counts[i])
					clear(counts[i])
				}
				lengths, shardRows = append(lengths, shard), 0
			}
		}
		return nil
	})
	if err == nil && len(lengths) < len(rowsPerShard) {
		err = rowCountChangedError(part, "fewer")
	}
	return lengths, err
}

// sequenceLength returns the length of the given row when c is treated as a list column. A scalar has length 1, and a
// null or non-numeric value has length 0.
func sequenceLength(c *format.Column, row int) int {
	switch {
	case c.Kind != ipcfile.Number && c.Kind != ipcfile.Bool, c.Null != nil && c.Null[row]:
		return 0
	case c.Ragged():
		return int(c.Offsets[row+1] - c.Offsets[row])
	case len(c.Shape) > 0:
		return c.Shape[0]
	}
	return 1
}
