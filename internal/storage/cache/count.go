package cache

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// chunkCount is the result of reading a chunk to count its rows. It is stored in the scan log as JSON.
type chunkCount struct {
	Rows    []int   // row count of each part
	Bytes   []int64 // decoded size of each part, including all columns
	Shards  []int   // row count of each shard file
	Columns string  // scan log key of the chunk's schema
	Bad     int     `json:",omitempty"` // number of bad rows skipped
	Nested  bool    `json:",omitempty"` // whether a JSON object or null was seen; see format.Mode.Nested
	// PartSchemas holds the schema of each part, as indexes into the list of columns whose scan log key is PartTypes. It
	// is nil if all parts have the same schema.
	PartSchemas [][]int `json:",omitempty"`
	PartTypes   string  `json:",omitempty"`
	// Warnings holds the warnings that are repeated whenever the dataset is opened, even if this chunk is never loaded.
	Warnings []note.Note `json:",omitempty"`
	// SplitKeys holds the results of format.Part.SplitKeys.
	SplitKeys []string `json:",omitempty"`

	types []format.Column
}

// isClean reports whether the chunk has no bad rows or unreadable columns, so that Options.SkipBad does not affect
// it.
func (c *chunkCount) isClean() bool { return c.Bad == 0 && !hasFault(c.types) }

// hasFault reports whether any of columns is marked as unreadable.
func hasFault(columns []format.Column) bool {
	return slices.ContainsFunc(columns, func(c format.Column) bool { return c.Fault != "" })
}

// countChunks creates one chunk for each range of parts, and reads the chunks whose row count or schema is unknown.
func (s *scan) countChunks(ctx context.Context, ranges []partRange) error {
	s.setChunks(ranges)
	var unknown []int
	for i, r := range ranges {
		if s.parts[r.first].needsCounting() && s.isAssigned(i) {
			unknown = append(unknown, i)
		}
	}
	if err := s.fillCounts(ctx, unknown, s.counts); err != nil {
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
			s.sawNested.Store(true)
		}
	}
	if err := s.checkBadRowLimit(); err != nil {
		return err
	} else if s.isPartial() {
		return errShareDone
	}
	return nil
}

// checkBadRowLimit returns an error if more rows were skipped than Options.SkipBad allows.
func (d *dataset) checkBadRowLimit() error {
	if d.meta.Bad > d.opts.SkipBad {
		return fault.Optionf("%s: too many bad rows: more than %d rows cannot be read; "+
			"to skip them, set Options.SkipBad to at least %d",
			d.path, d.opts.SkipBad, d.meta.Bad)
	}
	return nil
}

// countKey returns the scan log key of the chunkCount for chunk i. schemaKey identifies the column types that
// decoding starts with. If clean is false, the chunk has errors, so the key also depends on whether bad rows are
// skipped.
func (s *scan) countKey(i int, schemaKey string, clean bool) string {
	if clean {
		return scanlog.Key(s.meta.Chunks[i].Key, schemaKey)
	}
	return scanlog.Key(s.meta.Chunks[i].Key, schemaKey, strconv.FormatBool(s.skipsBadRows()))
}

// widenTypes merges the schemas of all counted chunks into s.types. It then decodes again every chunk whose schema
// differs from the merged one.
func (s *scan) widenTypes(ctx context.Context) error {
	checkRegular := decode.NewRegularityCheck(s.isUnplannedJSON())
	for i, c := range s.counts {
		if c == nil {
			continue
		}
		if err := checkRegular(c.types); err != nil {
			return err
		}
		s.types = decode.Merge(s.types, c.types, decode.MergerOf(s.parts[s.ranges[i].first].Part), s.meta.Chunks[i].Name)
	}
	if len(s.types) == 0 && s.meta.Bad > 0 {
		return fault.Optionf("dataset %s has no rows, because all %d rows were skipped as bad; "+
			"to see the first error, set Options.SkipBad to 0", s.path, s.meta.Bad)
	} else if len(s.types) == 0 {
		return fmt.Errorf("dataset %s has no rows", s.path)
	}
	decode.MarkRespelled(s.types, s.partSchemas)
	var toRedecode []int
	for i, c := range s.counts {
		if c == nil || decode.SameTypes(c.types, s.types) {
			continue
		} else if s.account != nil {
			s.account.Release(s.chunkDir(i), 0, true)
		}
		s.meta.Chunks[i].Dir, toRedecode = s.meta.Chunks[i].Dir+"-again", append(toRedecode, i)
	}
	return s.fillCounts(ctx, toRedecode, make([]*chunkCount, len(s.counts))) // their values may not fit the merged types
}

// fillCounts sets counts[i] for each index i in chunks. It takes the count from the scan log if possible, and
// otherwise reads the chunk.
func (s *scan) fillCounts(ctx context.Context, chunks []int, counts []*chunkCount) error {
	if len(chunks) == 0 {
		return nil
	}
	schemaKey, err := s.log.PutColumns(s.types)
	if err != nil {
		return err
	}
	bytes := int64(0)
	missing := slices.DeleteFunc(slices.Clone(chunks), func(i int) (ok bool) {
		c := new(chunkCount)
		if !s.log.Get(s.countKey(i, schemaKey, true), c) {
			s.log.Get(s.countKey(i, schemaKey, false), c)
		}
		if c.types, ok = s.log.GetColumns(c.Columns); !ok {
			bytes += s.meta.Chunks[i].Bytes
		}
		counts[i] = c
		return ok
	})
	if len(missing) < len(chunks) && s.onReuse != nil {
		s.onReuse()
	}
	s.warnIfLargeDownload(bytes, "count the rows")
	return s.forEachChunk(ctx, missing, func(ctx context.Context, i int, rows *atomic.Int64, _ func(string)) (err error) {
		if err := s.keepDownloads(ctx, i); err != nil {
			return err
		}
		if counts[i], err = s.countAndCache(ctx, i, rows); err == nil {
			s.log.Put(s.countKey(i, schemaKey, counts[i].isClean()), counts[i])
			s.hasCounted.Store(true)
		}
		return err
	})
}

// keepDownloads saves local copies of the remote files of chunk i, because nested JSON is decoded a second time if it
// is later read as flattened columns. It skips the copies if the chunks counted so far had no nested values.
func (s *scan) keepDownloads(ctx context.Context, i int) error {
	wantsCopies := s.opts.downloads != nil && s.opts.KeepDownloads && s.opts.Read.Whole
	if !wantsCopies || s.meta.Groups.All {
		return nil
	}
	chunk := s.meta.Chunks[i]
	for group := chunk.First.Group; group <= chunk.Last.Group && (s.sawNested.Load() || !s.hasCounted.Load()); group++ {
		for _, file := range s.meta.Groups.FileIndices(group, s.numFiles()) {
			if err := s.opts.downloads.Fetch(ctx, s.files[file]); err != nil {
				return err
			}
		}
	}
	return nil
}

// countAndCache counts the rows of chunk i, and also caches the decoded rows if there is enough disk space.
func (s *scan) countAndCache(ctx context.Context, i int, rows *atomic.Int64) (*chunkCount, error) {
	dir, bytes := s.chunkDir(i), s.meta.Chunks[i].Bytes
	if s.account == nil || cachedir.Exists(dir) {
		return s.countInto(ctx, i, "", rows)
	}
	if err := cachedir.RemoveChunk(dir); err != nil { // remove any incomplete leftovers
		return nil, err
	}
	if settle, ok := s.account.ReserveOptional(dir, bytes*max(1, s.expansionRatio.Load())); ok {
		c, err := s.countInto(ctx, i, dir, rows)
		s.expansionRatio.Store(cachedir.ChunkSize(dir) / max(bytes, 64<<10)) // tiny chunks are mostly metadata
		settle()
		if !fault.Is(err, syscall.ENOSPC) {
			return c, err
		}
	}
	return s.countInto(ctx, i, "", rows)
}

// countInto decodes chunk i into dir, and returns its row counts and schema. If dir is empty, nothing is written. The
// rows counter is incremented for progress reporting.
func (s *scan) countInto(ctx context.Context, i int, dir string, rows *atomic.Int64) (*chunkCount, error) {
	defer timing.Start(ctx, timing.Filling).Stop()
	parts, err := s.chunkParts(ctx, i)
	if err != nil {
		return nil, err
	}
	c, d := &chunkCount{Rows: make([]int, len(parts)), Bytes: make([]int64, len(parts))}, s.newDecoder(i, s.types)
	d.Dir = dir
	onPartDone := func(k int) {
		c.Rows[k] = d.NewRows
		c.Bytes[k] = d.NewBytes
		d.NewRows = 0
		d.NewBytes = 0
	}
	var partSchemas [][]format.Column
	concurrency := 2 // each open file has its own buffers, and other chunks are being read too
	if s.isRemote() || inflight.FromContext(ctx).Slow() {
		concurrency = parallel.Requests
	}
	part := parts.Join(concurrency, onPartDone, func(columns [][]format.Column) { partSchemas = columns })
	var bad sync.Map
	d.Skipped = func(row error) { bad.Store(row.Error(), true) }
	if err := d.Run(ctx, part, rows); err != nil {
		return nil, err
	}
	for range bad.Range {
		c.Bad++
	}
	c.Shards, c.Nested = d.Shards, s.sawNested.Load()
	c.Warnings = note.NeededAtOpen(d.Warnings)
	c.SplitKeys = parts.SplitKeys()
	if err := s.putPartSchemas(c, partSchemas); err != nil {
		return nil, err
	}
	c.Columns, err = s.log.PutColumns(d.FinalTypes)
	c.types, _ = s.log.GetColumns(c.Columns)
	return c, err
}
