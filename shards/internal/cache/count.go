package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
)

// count is a note on a chunk whose rows were read.
type count struct {
	Rows    []int   // of each part
	Bytes   []int64 // of each part, decoded with all columns
	Shards  []int
	Columns string
	Bad     int  `json:",omitempty"` // rows that were left out
	Nested  bool `json:",omitempty"` // see format.Mode.Nested

	types []format.Column
}

// count makes a chunk of each range, and reads those whose rows tell their number or the columns.
func (s *scan) count(ctx context.Context, ranges []partRange) error {
	s.setChunks(ranges)
	var unknown []int
	for i, r := range ranges {
		if s.parts[r.first].counted() && s.isMine(i) {
			unknown = append(unknown, i)
		}
	}
	if err := s.countAll(ctx, unknown, s.counts); err != nil {
		return err
	}
	bad := 0
	for _, i := range unknown {
		c, p := s.counts[i], &s.meta.Chunks[i]
		p.Rows = c.Shards
		p.Bytes = cachedir.ChunkSize(s.chunkDir(i))
		bad = bad + c.Bad
		if p.Bytes == 0 {
			p.Bytes = decode.Estimator(c.types, s.wanted)(sum(c.Rows), sum(c.Bytes))
		}
		if c.Nested {
			s.nested.Store(true)
		}
	}
	if bad > s.opts.SkipBad {
		return fault.Optionf("%s: more than %d rows can't be read (%d): raise Options.SkipBad", s.path, s.opts.SkipBad, bad)
	} else if s.partial() {
		return errShare
	}
	return nil
}

// widen merges the columns of the counted chunks, and reads those again that have narrower ones.
func (s *scan) widen(ctx context.Context) error {
	regular := decode.Regularity(s.unplanned())
	for i, c := range s.counts {
		if c == nil {
			continue
		}
		if err := regular(c.types); err != nil {
			return err
		}
		s.types = decode.Merge(s.types, c.types, decode.MergerOf(s.parts[s.ranges[i].first].Part), s.meta.Chunks[i].Name)
	}
	if len(s.types) == 0 {
		return fmt.Errorf("%s has no rows", s.path)
	}
	var again []int
	for i, c := range s.counts {
		if c == nil || decode.SameTypes(c.types, s.types) {
			continue
		} else if s.account != nil {
			s.account.Release(s.chunkDir(i), 0, true)
		}
		s.meta.Chunks[i].Dir, again = s.meta.Chunks[i].Dir+"-again", append(again, i)
	}
	return s.countAll(ctx, again, make([]*count, len(s.counts))) // their values may not fit
}

// countAll sets the counts of some chunks. It reads those that have no note.
func (s *scan) countAll(ctx context.Context, parts []int, counts []*count) error {
	if len(parts) == 0 {
		return nil
	}
	given, err := s.log.PutColumns(s.types)
	if err != nil {
		return err
	}
	bytes := int64(0)
	missing := slices.DeleteFunc(slices.Clone(parts), func(i int) (ok bool) {
		c := new(count)
		s.log.Get(scanlog.Key(s.meta.Chunks[i].Key, given), c)
		if c.types, ok = s.log.GetColumns(c.Columns); !ok {
			bytes += s.meta.Chunks[i].Bytes
		}
		counts[i] = c
		return ok
	})
	if len(missing) < len(parts) && s.reuses != nil {
		s.reuses()
	}
	s.announceReading(bytes, "count the rows")
	return s.forEachChunk(ctx, missing, func(ctx context.Context, i int, rows *atomic.Int64, _ func(string)) (err error) {
		if counts[i], err = s.countAndKeep(ctx, i, rows); err == nil {
			s.log.Put(scanlog.Key(s.meta.Chunks[i].Key, given), counts[i])
		}
		return err
	})
}

// countAndKeep reads a chunk, and keeps its rows if the cache has room.
func (s *scan) countAndKeep(ctx context.Context, i int, rows *atomic.Int64) (*count, error) {
	dir, bytes := s.chunkDir(i), s.meta.Chunks[i].Bytes
	if s.account == nil || cachedir.Exists(dir) {
		return s.countInto(ctx, i, "", rows)
	}
	if err := cachedir.RemoveChunk(dir); err != nil { // if some of it is left
		return nil, err
	}
	if settle, ok := s.account.Try(dir, bytes*max(1, s.growth.Load())); ok {
		c, err := s.countInto(ctx, i, dir, rows)
		s.growth.Store(cachedir.ChunkSize(dir) / max(bytes, 64<<10)) // tiny chunks are mostly metadata
		settle()
		if !errors.Is(err, syscall.ENOSPC) {
			return c, err
		}
	}
	return s.countInto(ctx, i, "", rows)
}

// countInto reads a chunk, and writes it to dir unless that is "".
func (s *scan) countInto(ctx context.Context, i int, dir string, rows *atomic.Int64) (*count, error) {
	defer timing.Add(ctx, timing.Filling, time.Now())
	parts, err := s.partsOf(ctx, i)
	if err != nil {
		return nil, err
	}
	c, d := &count{Rows: make([]int, len(parts)), Bytes: make([]int64, len(parts))}, s.decoder(i, s.types)
	d.Dir = dir
	part := parts.Join(func(k int) {
		c.Rows[k] = d.NewRows
		c.Bytes[k] = d.NewBytes
		d.NewRows = 0
		d.NewBytes = 0
	})
	var bad sync.Map
	ctx = format.WatchSkipped(ctx, func(row *format.RowError) { bad.Store(row.Error(), true) })
	if err := d.Run(ctx, part, rows); err != nil {
		return nil, err
	}
	for range bad.Range {
		c.Bad++
	}
	c.Shards, c.Nested = d.Shards, s.nested.Load()
	c.Columns, err = s.log.PutColumns(d.Found)
	c.types, _ = s.log.GetColumns(c.Columns)
	return c, err
}
