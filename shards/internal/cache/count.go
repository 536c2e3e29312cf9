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
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// count is a note on a part whose rows were read.
type count struct {
	Rows    []int   // of each member
	Bytes   []int64 // of each member, decoded with all columns
	Shards  []int
	Columns string
	Bad     int  `json:",omitempty"` // rows that were left out
	Nested  bool `json:",omitempty"` // see format.WatchNested

	types []format.Column
}

// count makes a part of each stretch, and reads those whose rows tell their number or the columns.
func (s *scan) count(ctx context.Context, stretches []stretch) error {
	s.setParts(stretches)
	var unknown []int
	for i, r := range stretches {
		if s.members[r.first].counted() && s.mine(i) {
			unknown = append(unknown, i)
		}
	}
	if err := s.countAll(ctx, unknown, s.counts); err != nil {
		return err
	}
	bad := 0
	for _, i := range unknown {
		c, p := s.counts[i], &s.about.Parts[i]
		if p.Rows, p.Bytes, bad = c.Shards, cachedir.PartSize(s.partDir(i)), bad+c.Bad; p.Bytes == 0 {
			p.Bytes = estimator(c.types, s.wanted)(sum(c.Rows), sum(c.Bytes))
		}
		if c.Nested {
			s.nested.Store(true)
		}
	}
	if bad > s.opts.SkipBad {
		return fmt.Errorf("%s: more than %d rows can't be read (%d): raise Options.SkipBad", s.path, s.opts.SkipBad, bad)
	} else if s.partial() {
		return errShare
	}
	return nil
}

// widen merges the columns of the counted parts, and reads those again that have narrower ones.
func (s *scan) widen(ctx context.Context) error {
	regular := format.Regularity(ctx)
	for i, c := range s.counts {
		if c == nil {
			continue
		} else if err := regular(c.types); err != nil {
			return err
		}
		s.types = merge(s.types, c.types, mergerOf(s.members[s.stretches[i].first].Part), s.about.Parts[i].Name)
	}
	if len(s.types) == 0 {
		return fmt.Errorf("%s has no rows", s.path)
	}
	var again []int
	for i, c := range s.counts {
		if c == nil || sameTypes(c.types, s.types) {
			continue
		} else if s.account != nil {
			s.account.Release(s.partDir(i), 0, true)
		}
		s.about.Parts[i].Dir, again = s.about.Parts[i].Dir+"-again", append(again, i)
	}
	return s.countAll(ctx, again, make([]*count, len(s.counts))) // their values may not fit
}

// countAll sets the counts of some parts. It reads those that have no note.
func (s *scan) countAll(ctx context.Context, parts []int, counts []*count) error {
	if len(parts) == 0 {
		return nil
	}
	given, err := s.notes.putColumns(s.types)
	if err != nil {
		return err
	}
	bytes := int64(0)
	missing := slices.DeleteFunc(slices.Clone(parts), func(i int) (ok bool) {
		c := new(count)
		s.notes.get(keyOf(s.about.Parts[i].Key, given), c)
		if c.types, ok = s.notes.getColumns(c.Columns); !ok {
			bytes += s.about.Parts[i].Bytes
		}
		counts[i] = c
		return ok
	})
	if len(missing) < len(parts) && s.reuses != nil {
		s.reuses()
	}
	s.announceReading(bytes, "count the rows")
	return s.each(ctx, missing, func(ctx context.Context, i int, rows *atomic.Int64, _ func(string)) (err error) {
		if counts[i], err = s.countAndKeep(ctx, i, rows); err == nil {
			s.notes.put(keyOf(s.about.Parts[i].Key, given), counts[i])
		}
		return err
	})
}

// countAndKeep reads a part, and keeps its rows if the cache has room.
func (s *scan) countAndKeep(ctx context.Context, i int, rows *atomic.Int64) (*count, error) {
	dir, bytes := s.partDir(i), s.about.Parts[i].Bytes
	if s.account == nil || cachedir.Exists(dir) {
		return s.countInto(ctx, i, "", rows)
	} else if err := cachedir.RemovePart(dir); err != nil { // if some of it is left
		return nil, err
	}
	if settle, ok := s.account.Try(dir, bytes*max(1, s.growth.Load())); ok {
		c, err := s.countInto(ctx, i, dir, rows)
		s.growth.Store(cachedir.PartSize(dir) / max(bytes, 64<<10)) // tiny parts are mostly metadata
		if settle(); !errors.Is(err, syscall.ENOSPC) {
			return c, err
		}
	}
	return s.countInto(ctx, i, "", rows)
}

// countInto reads a part, and writes it to dir unless that is "".
func (s *scan) countInto(ctx context.Context, i int, dir string, rows *atomic.Int64) (*count, error) {
	defer timing.Add(ctx, timing.Filling, time.Now())
	members, err := s.membersOf(ctx, i)
	if err != nil {
		return nil, err
	}
	c, d := &count{Rows: make([]int, len(members)), Bytes: make([]int64, len(members))}, s.decoder(i, s.types)
	d.dir = dir
	part := members.join(func(k int) {
		c.Rows[k], c.Bytes[k], d.newRows, d.newBytes = d.newRows, d.newBytes, 0, 0
	})
	var bad sync.Map
	var nested atomic.Bool
	ctx = format.WatchSkipped(format.WatchNested(ctx, &nested), func(row *format.RowError) { bad.Store(row.Error(), true) })
	if err := d.run(ctx, part, rows); err != nil {
		return nil, err
	}
	for range bad.Range {
		c.Bad++
	}
	c.Shards, c.Nested = d.shards, nested.Load()
	c.Columns, err = s.notes.putColumns(d.found)
	c.types, _ = s.notes.getColumns(c.Columns)
	return c, err
}
