package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/rows/runs"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// scan holds the state for determining a dataset's schema and dividing its rows into chunks and shards.
type scan struct {
	*dataset
	log     *scanlog.Log
	account *cachedir.Account // reserves cache space; nil if decoded rows are not stored
	// onReuse, if not nil, is called when row counts from the scan log are reused.
	onReuse func()

	parts          []listedPart
	ranges         []partRange   // range of parts in each chunk
	counts         []*chunkCount // counting result for each chunk; nil if the chunk needs no counting
	types          []format.Column
	expansionRatio atomic.Int64 // ratio of decoded size to source size for the most recent chunk
	hasCounted     atomic.Bool  // whether any chunk has been read yet
	warnOnce       sync.Once
}

// partRange is the half-open range [first, end) of part indexes.
type partRange struct{ first, end int }

// errShareDone stops a scan that is split across processes once this process has read its assigned files.
var errShareDone = errors.New("internal error: the dataset scan is incomplete because this process read only its own share of the files")

// isAssigned reports whether this process is responsible for reading file or chunk i.
func (s *scan) isAssigned(i int) bool { return s.opts.indexScan == nil || s.opts.indexScan.Has(i) }

// isPartial reports whether the scan is split across several processes.
func (s *scan) isPartial() bool { return s.opts.indexScan != nil && s.opts.indexScan.Parts > 1 }

// warnSlowScan warns, once per scan, that opening a remote dataset requires slow work that an index would avoid. work
// describes that work.
func (s *scan) warnSlowScan(work string) {
	if s.isRemote() && s.opts.indexScan == nil {
		s.warnOnce.Do(func() {
			s.notes.Warnf("%s: %s before the first batch, on each machine; "+
				"to avoid this delay, run shardfeed index once and open the index instead", s.path, work)
		})
	}
}

// warnIfLargeDownload warns if the scan has to download more than MaxEagerBytes. purpose completes the message, as in
// "count the rows".
func (s *scan) warnIfLargeDownload(bytes int64, purpose string) {
	if bytes > MaxEagerBytes {
		s.warnSlowScan(fmt.Sprintf("downloading %s to %s", disk.FormatSize(bytes), purpose))
	}
}

// run scans the source files, and stores the results in s.meta and s.types.
func (s *scan) run(ctx context.Context) (err error) {
	opening, warnings := note.Discard.Collect()
	if err := s.listParts(ctx, opening); err != nil {
		return err
	}
	if len(s.opts.Retype.Categories) > 0 {
		if err := s.checkCategoryUnits(ctx); err != nil {
			return err
		}
		if s.meta.Categories, err = s.findCategories(ctx, opening, s.opts.Retype); err != nil {
			return err
		}
	}
	s.meta.Warnings = warnings()
	needsCounting := false
	for i := range s.parts {
		m := &s.parts[i]
		if s.opts.Retype.Any() {
			m.Part = s.retyper().Part(m.Part)
		}
		if m.needsCounting() {
			needsCounting = true
		} else {
			s.types = decode.Merge(s.types, m.Columns, format.Merge, m.Name)
		}
	}
	s.meta.Counted = needsCounting
	if !needsCounting && s.isPartial() {
		return errShareDone
	} else if !needsCounting {
		if err := s.ignoreTypesOfNulls(ctx); err != nil {
			return err
		}
		if err := s.resolveTypes(ctx); err != nil {
			return err
		}
	}
	shards := joinSmallParts(s.parts, nil)
	joined := s.previousJoinCount
	if !needsCounting && s.shouldJoinParts(len(s.parts), totalPartBytes(s.parts)) {
		joined = s.sameFileJoinCount
	}
	err = s.countChunks(ctx, s.mergeBeforeCounting(ctx, joinSmallParts(s.parts, joined)))
	if err == nil && !s.setShards(shards) {
		if err = s.countChunks(ctx, shards); err == nil {
			s.setShards(shards)
		}
	}
	if err != nil {
		return err
	}
	if err := s.mergeAfterCounting(ctx); err != nil {
		return err
	}
	if err := s.widenTypes(ctx); err != nil {
		return err
	}
	s.compareFiles()
	for _, c := range s.counts {
		if c != nil {
			s.meta.Warnings = append(s.meta.Warnings, c.Warnings...)
		}
	}
	s.meta.Layout = s.layout()
	allFlat := !slices.ContainsFunc(s.parts, func(p listedPart) bool { return !p.Flat })
	s.meta.Flat = allFlat || s.format.OnlyJSONNests && !s.sawNested.Load() && !slices.Contains(s.counts, nil)
	s.meta.Clean = !hasFault(s.types) && s.meta.Bad == 0
	for i := range s.counts {
		s.meta.Clean = s.meta.Clean && s.isClean(i)
	}
	return nil
}

// isClean reports whether chunk i has no known bad rows or unreadable columns, so that Options.SkipBad does not
// affect it.
func (s *scan) isClean(i int) bool {
	if s.index != nil || s.counts[i] == nil {
		return !hasFault(s.types) && s.meta.Bad == 0
	}
	return s.counts[i].isClean()
}

// joinRecord is a scan log record that stores how many parts were joined into a chunk, and a hash of their keys.
type joinRecord struct {
	Parts int `json:"Members"`
	Key   string
}

// previousJoinCount returns how many parts an earlier scan joined into the chunk starting at index first, or 0 if
// there was no such chunk. Reusing that grouping keeps a new file from shifting the boundaries of all later chunks.
func (s *scan) previousJoinCount(first int) int {
	var j joinRecord
	if s.opts.indexScan != nil || !s.log.Get("joined-"+s.parts[first].key, &j) {
		return 0
	}
	end := first + j.Parts
	if end > len(s.parts) || j.Key != s.rangeKey(partRange{first, end}) { // the parts have changed
		return 0
	}
	return j.Parts
}

func (s *scan) rangeKey(r partRange) string {
	keys := make([]string, 0, r.end-r.first)
	for i := r.first; i < r.end; i++ {
		keys = append(keys, s.parts[i].key)
	}
	return scanlog.Key(keys...)
}

// setChunks replaces s.meta.Chunks with one chunk for each range of parts.
func (s *scan) setChunks(ranges []partRange) {
	s.ranges = ranges
	s.counts = make([]*chunkCount, len(ranges))
	s.meta.Chunks = nil
	for _, r := range ranges {
		parts, key := s.parts[r.first:r.end], s.rangeKey(r)
		p := newChunk(parts[0].Name, r)
		p.First = parts[0].addr
		p.Last = parts[len(parts)-1].addr
		p.Key = scanlog.Key(key, s.categoryKey())
		for i := range parts {
			p.Rows[0], p.Bytes = p.Rows[0]+parts[i].Rows, p.Bytes+parts[i].Bytes-parts[i].Skipped
			p.Input += inputBytes(parts[i].Part)
		}
		if file := parts[0].File; file.Name != "" {
			file.Name = cachedir.Absolute(file.Name)
			p.File = &file
		}
		s.meta.Chunks = append(s.meta.Chunks, p)
		if len(ranges) < len(s.parts) && s.opts.indexScan == nil {
			s.log.Put("joined-"+parts[0].key, joinRecord{len(parts), key})
		}
	}
}

// newChunk returns an empty chunkInfo for the parts in r, the first of which is named firstName. The directory name
// depends only on r, so all processes agree on it regardless of how they group the other parts.
func newChunk(firstName string, r partRange) chunkInfo {
	if n := r.end - r.first; n > 1 {
		return chunkInfo{Name: fmt.Sprintf("%s and %d more", firstName, n-1), Dir: fmt.Sprintf("%05d-%d/shards", r.first, n), Rows: []int{0}}
	}
	return chunkInfo{Name: firstName, Dir: fmt.Sprintf("%05d/shards", r.first), Rows: []int{0}}
}

// partSizes returns the row count and the decoded size of each part.
func (s *scan) partSizes() (rows []int, bytes []int64) {
	for i, r := range s.ranges {
		if c := s.counts[i]; c != nil {
			rows, bytes = append(rows, c.Rows...), append(bytes, c.Bytes...)
			continue
		}
		for k := r.first; k < r.end; k++ {
			rows, bytes = append(rows, s.parts[k].Rows), append(bytes, s.parts[k].Bytes)
		}
	}
	return rows, bytes
}

// singleShardBytes is a size below which a chunk is certain to be written as one shard. It is half the size at which
// the decoder starts a new shard.
const singleShardBytes = 64 << 20

// setShards sets the shard boundaries as if each element of ranges had been decoded as one chunk. Saved states depend
// on these boundaries, so they must not vary with the actual chunks. It returns false if the existing counts are
// insufficient, in which case the caller must count exactly these ranges and try again.
func (s *scan) setShards(ranges []partRange) bool {
	rows, bytes := s.partSizes()
	s.meta.Shards, s.meta.Bytes = nil, sum(bytes)
	for _, r := range ranges {
		i, ok := slices.BinarySearchFunc(s.ranges, r, func(a, b partRange) int { return a.first - b.first })
		if ok && s.ranges[i] == r {
			s.meta.Shards = append(s.meta.Shards, s.meta.Chunks[i].Rows...)
		} else if s.parts[r.first].Rows >= 0 || sum(bytes[r.first:r.end]) < singleShardBytes {
			s.meta.Shards = append(s.meta.Shards, sum(rows[r.first:r.end]))
		} else {
			return false
		}
	}
	s.meta.Units = runs.Join(s.meta.Shards, s.meta.Shards, rows)
	s.mergeContinuedShards(rows)
	return true
}

// mergeContinuedShards merges shards so that an array that was split into several parts (see format.Part.Continues)
// stays in one shard. rows holds the row count of each part.
func (s *scan) mergeContinuedShards(rows []int) {
	var arrayRows []int
	for i, n := range rows {
		if !s.parts[i].Continues {
			arrayRows = append(arrayRows, 0)
		}
		arrayRows[len(arrayRows)-1] += n
	}
	if len(arrayRows) < len(rows) {
		s.meta.Shards = runs.Join(s.meta.Shards, s.meta.Shards, arrayRows)
	}
}

func sum[T int | int64](all []T) (n T) {
	for _, v := range all {
		n += v
	}
	return n
}
