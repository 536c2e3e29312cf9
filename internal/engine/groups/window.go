package groups

import (
	"math"
	"sync"
)

// A window is a range of consecutive documents that are packed or bucketed together. No packed row or batch spans two
// windows, so each window can be processed independently and on demand.
type window struct {
	first, end  int        // the window contains the documents first to end-1
	wholeShards []int      // the shards that lie wholly within the window
	shardStarts []int      // index of the window's first document in each shard that it overlaps
	firstGroup  int        // dataset-wide index of the window's first packed row or batch
	planning    sync.Mutex // held while the window is packed on demand
}

func (w *window) documents() int { return w.end - w.first }

func (w *window) hasOnlyWholeShards() bool { return len(w.wholeShards) == len(w.shardStarts) }

// splitIntoWindows divides the documents into windows: ranges that are packed independently, by default one per
// shard. Huge shards are split to limit memory use. Small shards are merged to reduce padding, since each window ends
// with a partly filled row.
func (c Config) splitIntoWindows() (all []*window) {
	joinUpTo, splitAbove := c.windowLimits()
	shardStart := 0
	for shard, shardSize := range c.Shards {
		shardEnd := shardStart + shardSize
		// Add the shard in ranges of documents from first to end-1. Only a huge shard has several.
		for first := shardStart; first < shardEnd; {
			end := first + min(splitAbove, shardEnd-first)
			fitsLastWindow := len(all) > 0 && end-all[len(all)-1].first <= joinUpTo
			if !fitsLastWindow {
				all = append(all, &window{first: first})
			}
			w := all[len(all)-1]
			w.shardStarts = append(w.shardStarts, first)
			if isWholeShard := end-first == shardSize; isWholeShard {
				w.wholeShards = append(w.wholeShards, shard)
			}
			w.end = end
			first = end
		}
		shardStart = shardEnd
	}
	return all
}

// windowLimits returns the size limits for a window, a range of documents that are packed together. Adjacent shards
// are merged into windows of up to mergeLimit documents, and shards with more than splitLimit documents are split.
func (c Config) windowLimits() (mergeLimit, splitLimit int) {
	makesBuckets := c.Strategy == Buckets || c.Strategy == GivenLengths
	if makesBuckets { // all documents are sorted together, in a single window
		return math.MaxInt32, math.MaxInt32
	}
	documents := 0
	for _, shardSize := range c.Shards {
		documents += shardSize
	}
	splitLimit = 1 << 21            // about 2 million
	enoughForFourRows := 4 * c.Size // a row has c.Size tokens, so even documents of one token would fill four
	const minWindows = 512          // joining must leave enough windows to distribute among machines
	mergeLimit = min(enoughForFourRows, documents/minWindows, splitLimit)
	return mergeLimit, splitLimit
}

// toDatasetPieces returns a copy of pieces whose document indices are relative to the whole dataset instead of to w.
func (w *window) toDatasetPieces(pieces []piece) []Piece {
	all := make([]Piece, len(pieces))
	for i, p := range pieces {
		all[i] = Piece{Document: w.first + int(p.document), Offset: int(p.offset)}
	}
	return all
}
