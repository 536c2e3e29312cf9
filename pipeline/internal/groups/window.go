package groups

import (
	"math"
	"sync"
)

// A window is a range of consecutive documents that are grouped together. No group (a packed row or a bucket) crosses
// a window, so each window can be planned separately and on demand.
type window struct {
	first, end  int        // the window contains the documents first to end-1
	wholeShards []int      // the shards that lie wholly within the window
	shardStarts []int      // the window's first document in each shard that it overlaps, wholly or not
	firstGroup  int        // the number of its first group in the plan
	planning    sync.Mutex // held while the window is planned on demand
}

func (w *window) documents() int { return w.end - w.first }

func (w *window) hasOnlyWholeShards() bool { return len(w.wholeShards) == len(w.shardStarts) }

// windows divides the documents into windows, by default one per shard. Huge shards are split, because
// planning them would take too much memory. Small shards are joined, because each window ends with a partly
// empty row.
func (c Config) windows() (all []*window) {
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

// windowLimits returns the size up to which shards are joined, and the size above which a shard is split, in documents.
func (c Config) windowLimits() (joinUpTo, splitAbove int) {
	makesBuckets := c.Strategy == Buckets || c.Strategy == GivenLengths
	if makesBuckets { // all documents are sorted together, in a single window
		return math.MaxInt32, math.MaxInt32
	}
	documents := 0
	for _, shardSize := range c.Shards {
		documents += shardSize
	}
	splitAbove = 1 << 21            // about 2 million
	enoughForFourRows := 4 * c.Size // a row has c.Size tokens, so even documents of one token would fill four
	const minWindows = 512          // joining must leave enough windows to distribute among machines
	joinUpTo = min(enoughForFourRows, documents/minWindows, splitAbove)
	return joinUpTo, splitAbove
}

// toDatasetPieces converts pieces from document numbers within the window to global ones.
func (w *window) toDatasetPieces(pieces []piece) []Piece {
	all := make([]Piece, len(pieces))
	for i, p := range pieces {
		all[i] = Piece{Document: w.first + int(p.document), Offset: int(p.offset)}
	}
	return all
}
