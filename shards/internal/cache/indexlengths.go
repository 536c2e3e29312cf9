package cache

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/parallel"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
)

// histograms returns the lengths in each of the shards that the last scan has found: those of
// Job.Stored, and of the columns Job.Lengths. A share only takes notes.
func (x *indexer) histograms(shards []int) ([]histogram.Shard, error) {
	s, stored := x.last, histogram.Columns(x.Stored)
	columns := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(x.Lengths))), func(name string) bool { return slices.Contains(stored, name) })
	if s.partial() {
		_, err := s.measureAll(columns)
		return nil, err
	} else if len(stored)+len(columns) == 0 {
		return nil, nil
	}
	ragged := map[string]bool{}
	for _, c := range s.types {
		if len(c.Shape) > 0 && (c.Kind == ipcfile.Number || c.Kind == ipcfile.Bool) {
			ragged[c.Name] = c.Ragged()
		}
	}
	for _, name := range columns {
		if _, ok := ragged[name]; !ok {
			return nil, fmt.Errorf("%s has no lists of numbers in a column %q, to store their lengths: choose one of %q, or tokenize text first", x.Path, name, slices.Sorted(maps.Keys(ragged)))
		}
	}
	measured, err := s.measureAll(slices.DeleteFunc(columns, func(name string) bool { return !ragged[name] }))
	if err != nil {
		return nil, err
	}
	all := make([]histogram.Shard, len(shards))
	for i, rows := range shards {
		all[i] = histogram.Shard{Rows: rows, Columns: map[string]histogram.Counts{}}
	}
	for _, lengths := range [][]histogram.Shard{x.Stored, measured} {
		groups := histogram.Group(lengths, shards)
		for _, name := range histogram.Columns(lengths) {
			if groups == nil {
				return nil, fmt.Errorf("%s: the lengths of column %q are for other rows than the files have: write the data again", x.Path, name)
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

// rowsByShard returns the rows that each part has in one shard after another. Parts of other
// shares have none.
func (s *scan) rowsByShard() [][]int {
	byShard := make([][]int, len(s.parts))
	ownFooters := s.opts.Counts == nil && s.opened.all == nil // so there are only this share's parts
	for k := range s.parts {
		if m := &s.parts[k]; !m.counted() && m.Rows > 0 && (ownFooters || s.isMine(k)) {
			byShard[k] = []int{m.Rows}
		}
	}
	for i, c := range s.counts {
		if c == nil {
			continue
		}
		shards := slices.Clone(c.Shards)
		for k, rows := range c.Rows {
			for k += s.ranges[i].first; rows > 0; {
				n := min(rows, shards[0])
				byShard[k] = append(byShard[k], n)
				rows = rows - n
				shards[0] = shards[0] - n
				if shards[0] == 0 {
					shards = shards[1:]
				}
			}
		}
	}
	return byShard
}

// measureAll returns a histogram for each count of rowsByShard: the rows that one part has in one shard.
// It reads the parts that have no note.
func (s *scan) measureAll(columns []string) ([]histogram.Shard, error) {
	if len(columns) == 0 {
		return nil, nil
	}
	opts := s.opts
	opts.Format.Wanted = columns
	narrow, err := newDataset(s.ctx, s.input, opts, opts.mode.Plan)
	if err != nil {
		return nil, err
	}
	narrow.meta.Groups, narrow.opened.all = s.meta.Groups, s.opened.all
	byShard, lengths := s.rowsByShard(), make([][]histogram.Shard, len(s.parts))
	key := func(k int) string {
		return scanlog.Key(s.parts[k].key, fmt.Sprintf("lengths %q %d", columns, byShard[k]))
	}
	var missing []int
	for k := range byShard {
		if byShard[k] != nil && !s.log.Get(key(k), &lengths[k]) {
			missing = append(missing, k)
		}
	}
	var done, rows atomic.Int64
	quiet := format.WithWarn(s.ctx, func(string) {}) // reading the rows warns
	err = parallel.For(quiet, len(missing), Workers(s.where(), len(s.parts), bytesOf(s.parts)), func(ctx context.Context, i int) error {
		k := missing[i]
		parts, err := narrow.partsBetween(ctx, s.parts[k].at, s.parts[k].at)
		for again := err == nil; again; again = errors.Is(err, format.ErrAgain) {
			lengths[k], err = s.measure(ctx, parts[0], columns, byShard[k])
		}
		if err == nil {
			s.log.Put(key(k), lengths[k])
			s.report(progress.Report{Source: s.path, Done: int(done.Add(1)), Parts: len(missing), Rows: int(rows.Add(int64(sum(byShard[k]))))})
		}
		return err
	})
	return slices.Concat(lengths...), err
}

// measure reads a part, and returns a histogram for each shard that has rows of it.
func (s *scan) measure(ctx context.Context, part format.Part, names []string, byShard []int) (lengths []histogram.Shard, err error) {
	counts, have := make([]map[int]int, len(names)), 0
	for i := range counts {
		counts[i] = map[int]int{}
	}
	err = part.Read(ctx, func(columns []format.Column) error {
		chosen := make([]format.Column, len(names)) // a missing column has only nulls
		for _, c := range columns {
			if i := slices.Index(names, c.Name); i >= 0 {
				chosen[i] = c
			}
		}
		for row := range columns[0].Rows {
			if len(lengths) == len(byShard) {
				return s.differs(part.Name, "more rows")
			}
			for i := range chosen {
				counts[i][lengthOf(&chosen[i], row)]++
			}
			have++
			if have == byShard[len(lengths)] {
				shard := histogram.Shard{Rows: have, Columns: map[string]histogram.Counts{}}
				for i, name := range names {
					shard.Columns[name] = histogram.Encode(counts[i])
					clear(counts[i])
				}
				lengths, have = append(lengths, shard), 0
			}
		}
		return nil
	})
	if err == nil && len(lengths) < len(byShard) {
		err = s.differs(part.Name, "fewer rows")
	}
	return lengths, err
}

// lengthOf returns the length that a row has once its column is merged into one of lists.
func lengthOf(c *format.Column, row int) int {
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
