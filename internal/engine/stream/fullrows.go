package stream

// This file decides how many documents are packed together. Those documents form a chunk, which normally comes from one
// shuffle window.
//
// The last row of a chunk is half empty on average. That is 0.5% padding in 100 rows, but 25% if a selective filter
// leaves only 2 rows. So with Order.FullRows, a chunk is merged with the following windows until it packs well. It
// never extends into the next pass over the files, which would repeat documents early.

// Documents are accumulated for packing until one of these limits is reached.
const (
	targetPadding   = 0.0025  // the padding has fallen to this fraction
	targetChunkRows = 100     // the number of packed rows
	maxChunkTokens  = 1 << 25 // limits the memory if rows are very long
)

// chunkMemoryLimits bounds the memory held by documents with images or other large values while they wait to be packed.
// Each entry pairs a buffer size with the padding fraction that becomes acceptable at that size.
var chunkMemoryLimits = [...]struct {
	bytes   int
	padding float64
}{{32 << 20, 0.03}, {128 << 20, 0.1}, {256 << 20, 1}}

// isReadyToPack reports whether chunk should be packed now rather than wait for more documents. rows is the number of
// packed rows it would fill.
//
// A chunk normally ends with its shuffle window. It may end sooner to limit memory, or later to reduce padding.
func (s *Stream) isReadyToPack(order Order, chunk *outputChunk, rows int) bool {
	if s.hasKeptColumns() && s.reachedMemoryLimit(chunk, rows) {
		return true
	}
	lastWindow := chunk.windows[len(chunk.windows)-1]
	if len(lastWindow.remaining) > 0 { // the window has more input rows
		return false
	}
	// When a run resumes with a changed stream, it first reads the input rows that were not delivered before (the
	// backlog). A window may have only a few of them, which would pack badly. So even without FullRows, such a chunk
	// may grow until it has as many input rows as a whole window.
	isSparse := chunk.InBacklog() && chunk.inputRows < chunk.firstWindowRows
	mayMergeWindows := order.FullRows || isSparse
	if mayMergeWindows {
		return s.hasEnoughToPack(chunk, rows)
	}
	return true // the chunk ends with its window
}

// reachedMemoryLimit reports whether the documents in chunk should be packed now to limit memory use. rows is the
// number of packed rows they would fill. The larger the chunk, the more padding is tolerated; see chunkMemoryLimits.
func (s *Stream) reachedMemoryLimit(chunk *outputChunk, rows int) bool {
	padding := s.paddingFraction(chunk.tokens, rows)
	for _, limit := range chunkMemoryLimits {
		if chunk.outputBytes >= limit.bytes && padding <= limit.padding {
			return true
		}
	}
	return rows >= targetChunkRows
}

// hasEnoughToPack reports whether chunk has accumulated enough documents to pack: either it is large, or packing it
// would need little padding. rows is the number of packed rows it would fill.
func (s *Stream) hasEnoughToPack(chunk *outputChunk, rows int) bool {
	return rows >= targetChunkRows || chunk.tokens >= maxChunkTokens || s.paddingFraction(chunk.tokens, rows) <= targetPadding
}

// paddingFraction returns the fraction of positions that are padding when the given number of tokens is packed into the
// given number of rows.
func (s *Stream) paddingFraction(tokens, rows int) float64 {
	if rows == 0 {
		return 0
	}
	return 1 - float64(tokens)/float64(rows*s.packing.Length)
}
