package cache

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Every chunk stores the whole schema several times, which can take far more space and time than the rows of a small
// file. If that overhead dominates a dataset's cache entry, neighboring small chunks are merged. Unlike joinSmallParts,
// merging has no effect on the shard boundaries, so its rules may change.

const (
	// tolerableOverhead is how many bytes the overhead of all chunks may exceed their rows by, before any are merged.
	// Chunks that stay separate can be fetched, reused and lost separately.
	tolerableOverhead = 4 << 20
	// minChunkRatio is how many times larger than its overhead the rows of a merged chunk should be.
	minChunkRatio = 4
	// smallChunkBytes is a size of all columns, whether wanted or not, that takes little time to fetch and decode.
	smallChunkBytes = 1 << 20
	// minChunksToSample is the number of chunks from which it pays to read one file in advance, to learn its schema.
	minChunksToSample = 64
)

// chunkSize describes a chunk that may be merged with its neighbors.
type chunkSize struct {
	parts         partRange
	rows          int   // negative if unknown
	bytes         int64 // size of all columns
	joinsPrevious bool  // whether one decoder can read both this chunk and the previous one
}

// chunkOverhead estimates the disk space that a chunk with the given columns takes in addition to its rows.
func chunkOverhead(types []format.Column, wanted format.Wanted) int64 {
	bytes := 4 << 10
	for _, c := range types {
		bytes += 64 + 2*len(c.Name) // in columns.json
		if wanted.Has(c.Name) {
			bytes += 448 + 4*len(c.Name) // in the manifest and the Arrow file
		}
	}
	return int64(bytes)
}

// mergeSmallChunks returns the range of parts in each chunk after merging. types are the dataset's columns, as far as
// they are known.
func mergeSmallChunks(chunks []chunkSize, types []format.Column, wanted format.Wanted) (merged []partRange) {
	overhead, rowBytes, estimate := chunkOverhead(types, wanted), decode.FixedBytes(types), decode.Estimator(types, wanted)
	stored := make([]int64, len(chunks))
	for i, c := range chunks {
		stored[i] = c.bytes
		if c.rows >= 0 { // columns that a file lacks are stored too
			stored[i] = estimate(c.rows, max(c.bytes, int64(c.rows)*rowBytes))
		}
	}
	enough := minChunkRatio * overhead
	if int64(len(chunks))*overhead <= sum(stored)+tolerableOverhead {
		enough = 0
	}
	isSmall := func(stored, bytes int64) bool { return stored < enough && bytes < max(enough, smallChunkBytes) }
	var mergedStored, mergedBytes int64
	for i, c := range chunks {
		if !c.joinsPrevious || !isSmall(mergedStored, mergedBytes) || !isSmall(stored[i], c.bytes) {
			merged, mergedStored, mergedBytes = append(merged, c.parts), 0, 0
		}
		merged[len(merged)-1].end = c.parts.end
		mergedStored, mergedBytes = mergedStored+stored[i], mergedBytes+c.bytes
	}
	return merged
}

// mergeSmallRanges merges the ranges of parts that would make small chunks, given each part's row count and size.
func (s *scan) mergeSmallRanges(ranges []partRange, rows []int, bytes []int64, types []format.Column) []partRange {
	// An index stores no chunks. With a list of row counts, a file may already be lost, and must not affect its neighbors.
	if s.opts.indexScan != nil || s.opts.Counts != nil {
		return ranges
	}
	chunks := make([]chunkSize, len(ranges))
	for i, r := range ranges {
		chunks[i] = chunkSize{parts: r, rows: sum(rows[r.first:r.end]), bytes: sum(bytes[r.first:r.end])}
		chunks[i].joinsPrevious = i > 0 && canDecodeTogether(&s.parts[r.first-1], &s.parts[r.first])
	}
	return mergeSmallChunks(chunks, types, s.wanted)
}

// canDecodeTogether reports whether parts a and b can be in one chunk.
func canDecodeTogether(a, b *listedPart) bool {
	if a.File.Name != "" || b.File.Name != "" { // a chunk can refer to only one file
		return false
	}
	if !a.needsCounting() && !b.needsCounting() { // each is converted to the dataset's types
		return true
	}
	return haveSameLayout(a, b)
}

// mergeBeforeCounting merges the ranges that already appear to make small chunks, which saves decoding them twice.
func (s *scan) mergeBeforeCounting(ctx context.Context, ranges []partRange) []partRange {
	rows, bytes := make([]int, len(s.parts)), make([]int64, len(s.parts))
	for i := range s.parts {
		rows[i], bytes[i] = s.parts[i].Rows, s.parts[i].Bytes
	}
	types := s.types
	if len(types) == 0 && len(ranges) >= minChunksToSample && s.opts.indexScan == nil {
		types = s.sampleSchema(ctx)
	}
	return s.mergeSmallRanges(ranges, rows, bytes, types)
}

// sampleSchema returns the columns of the first part, or nil if that is large. Errors and warnings are discarded,
// because counting the part repeats them.
func (s *scan) sampleSchema(ctx context.Context) []format.Column {
	first := &s.parts[0]
	if first.Bytes > smallChunkBytes {
		return nil
	}
	types, _, _ := decode.InferSchema(ctx, note.Discard, format.Part{Name: first.Name, Read: s.lazyReadFunc(first.addr)}, nil)
	return types
}

// mergeAfterCounting merges the chunks that have turned out to be small for the number of columns in all files, and
// counts them again.
func (s *scan) mergeAfterCounting(ctx context.Context) error {
	if !s.meta.Counted {
		return nil
	}
	var types []format.Column
	seen := map[string]bool{}
	for _, columns := range s.partSchemas {
		for _, c := range columns {
			if !seen[c.Name] {
				seen[c.Name], types = true, append(types, decode.StoredType(c))
			}
		}
	}
	rows, bytes := s.partSizes()
	merged := s.mergeSmallRanges(s.ranges, rows, bytes, types)
	if len(merged) == len(s.ranges) {
		return nil
	}
	remains := map[partRange]bool{}
	for _, r := range merged {
		remains[r] = true
	}
	for i, r := range s.ranges {
		if !remains[r] {
			s.account.Release(s.chunkDir(i), 0, true)
		}
	}
	return s.countChunks(ctx, merged)
}

// mergeIndexedRanges merges the ranges of an index's parts that would make small chunks. It merges none if bad rows
// are skipped, because a missing file would then cost the rows of its neighbors too.
func (d *dataset) mergeIndexedRanges(ranges []partRange) []partRange {
	if d.opts.SkipsLostFiles || d.opts.SkipBad > 0 || d.format.Refs {
		return ranges
	}
	m, chunks := d.view.Parts, make([]chunkSize, len(ranges))
	for i, r := range ranges {
		chunks[i] = chunkSize{parts: r, rows: sum(m.Rows[r.first:r.end]), bytes: sum(m.Bytes[r.first:r.end]), joinsPrevious: i > 0}
	}
	return mergeSmallChunks(chunks, format.FromStored(d.view.Columns), d.wanted)
}
