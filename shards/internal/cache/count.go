package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
)

// chunkCount is a note on a chunk whose rows were read.
type chunkCount struct {
	Rows    []int   // of each part
	Bytes   []int64 // of each part, decoded with all columns
	Shards  []int
	Columns string
	Bad     int  `json:",omitempty"` // rows that were left out
	Nested  bool `json:",omitempty"` // see format.Mode.Nested
	// PartColumns is like Columns for each part. It is nil if they all have the same.
	PartColumns []string `json:",omitempty"`
	// Mismatches has the warnings that every start repeats, even if it doesn't load this chunk.
	Mismatches []string `json:",omitempty"`

	types []format.Column
}

// clean reports whether the chunk is the same with and without Options.SkipBad.
func (c *chunkCount) clean() bool { return c.Bad == 0 && !hasFault(c.types) }

func hasFault(columns []format.Column) bool {
	return slices.ContainsFunc(columns, func(c format.Column) bool { return c.Fault != "" })
}

// count makes a chunk of each range. It reads the chunks whose number of rows or columns are unknown.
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
	s.meta.Bad = 0
	for _, i := range unknown {
		c, p := s.counts[i], &s.meta.Chunks[i]
		p.Rows = c.Shards
		p.Bytes = cachedir.ChunkSize(s.chunkDir(i))
		s.meta.Bad += c.Bad
		if p.Bytes == 0 {
			p.Bytes = decode.Estimator(c.types, s.wanted)(sum(c.Rows), sum(c.Bytes))
		}
		if c.Nested {
			s.nested.Store(true)
		}
	}
	if err := s.checkBad(); err != nil {
		return err
	} else if s.partial() {
		return errShareDone
	}
	return nil
}

// checkBad fails if more rows were left out than Options.SkipBad allows.
func (d *dataset) checkBad() error {
	if d.meta.Bad > d.opts.SkipBad {
		return fault.Optionf("%s: too many bad rows: more than %d rows cannot be read; "+
			"to skip them, set Options.SkipBad to at least %d",
			d.path, d.opts.SkipBad, d.meta.Bad)
	}
	return nil
}

// noteKey returns the key of the count of chunk i. given is the key of the columns before it. The
// count of a chunk that isn't clean holds only with or only without Options.SkipBad.
func (s *scan) noteKey(i int, given string, clean bool) string {
	if clean {
		return scanlog.Key(s.meta.Chunks[i].Key, given)
	}
	return scanlog.Key(s.meta.Chunks[i].Key, given, strconv.FormatBool(s.skips()))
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
		return fmt.Errorf("dataset %s has no rows", s.path)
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
	return s.countAll(ctx, again, make([]*chunkCount, len(s.counts))) // their values may not fit
}

// countAll sets the counts of some chunks. It reads those that have no note.
func (s *scan) countAll(ctx context.Context, parts []int, counts []*chunkCount) error {
	if len(parts) == 0 {
		return nil
	}
	given, err := s.log.PutColumns(s.types)
	if err != nil {
		return err
	}
	bytes := int64(0)
	missing := slices.DeleteFunc(slices.Clone(parts), func(i int) (ok bool) {
		c := new(chunkCount)
		if !s.log.Get(s.noteKey(i, given, true), c) {
			s.log.Get(s.noteKey(i, given, false), c)
		}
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
		if err := s.keepDownloads(ctx, i); err != nil {
			return err
		}
		if counts[i], err = s.countAndKeep(ctx, i, rows); err == nil {
			s.log.Put(s.noteKey(i, given, counts[i].clean()), counts[i])
			s.counted.Store(true)
		}
		return err
	})
}

// keepDownloads keeps the files of chunk i, unless it seems that whole and flat tables can share it.
func (s *scan) keepDownloads(ctx context.Context, i int) error {
	if s.opts.downloads == nil || !s.opts.KeepDownloads || !s.opts.Read.Whole || s.meta.Groups.All {
		return nil
	}
	chunk := s.meta.Chunks[i]
	for group := chunk.First.Group; group <= chunk.Last.Group && (s.nested.Load() || !s.counted.Load()); group++ {
		for _, file := range s.meta.Groups.Of(group, s.len()) {
			if err := s.opts.downloads.Fetch(ctx, s.files[file]); err != nil {
				return err
			}
		}
	}
	return nil
}

// countAndKeep reads a chunk, and keeps its rows if the cache has room.
func (s *scan) countAndKeep(ctx context.Context, i int, rows *atomic.Int64) (*chunkCount, error) {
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
func (s *scan) countInto(ctx context.Context, i int, dir string, rows *atomic.Int64) (*chunkCount, error) {
	defer timing.Start(ctx, timing.Filling).Stop()
	parts, err := s.partsOf(ctx, i)
	if err != nil {
		return nil, err
	}
	c, d := &chunkCount{Rows: make([]int, len(parts)), Bytes: make([]int64, len(parts))}, s.decoder(i, s.types)
	d.Dir = dir
	ended := func(k int) {
		c.Rows[k] = d.NewRows
		c.Bytes[k] = d.NewBytes
		d.NewRows = 0
		d.NewBytes = 0
	}
	var ofParts [][]format.Column
	part := parts.Join(ended, func(columns [][]format.Column) { ofParts = columns })
	var bad sync.Map
	ctx = format.WatchSkipped(ctx, func(row *format.RowError) { bad.Store(row.Error(), true) })
	if err := d.Run(ctx, part, rows); err != nil {
		return nil, err
	}
	for range bad.Range {
		c.Bad++
	}
	c.Shards, c.Nested = d.Shards, s.nested.Load()
	c.Mismatches = format.Mismatches(d.Warnings)
	if c.PartColumns, err = s.putPartColumns(ofParts); err != nil {
		return nil, err
	}
	c.Columns, err = s.log.PutColumns(d.Found)
	c.types, _ = s.log.GetColumns(c.Columns)
	return c, err
}
