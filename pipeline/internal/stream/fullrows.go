package stream

// This file decides how many documents are packed together. The documents that are packed together form a
// section. A section normally comes from one window, which is a chunk of input rows that are shuffled
// together.
//
// The last row of a section is half empty on average. That is 0.5% padding in 100 rows, but 25% if a selective
// filter leaves only 2 rows. So with Order.FullRows, a section is merged with the following windows until it
// packs well. It never extends into the next pass over the files, which would repeat documents early.

// A section takes in no further window once it has reached any of these limits.
const (
	targetPadding   = 0.0025  // the padding has fallen to this fraction
	targetChunkRows = 100     // the number of packed rows
	maxChunkTokens  = 1 << 25 // limits the memory if rows are very long
)

// chunkMemoryLimits bound the memory of a section with kept columns (Packing.Keep), which may contain large images.
// Such a section grows by a few documents at a time. From 32 MiB on, it ends if it has at most 3 %
// padding. From 128 MiB on, it accepts 10 %, and at 256 MiB it always ends.
var chunkMemoryLimits = [...]struct {
	bytes   int
	padding float64
}{{32 << 20, 0.03}, {128 << 20, 0.1}, {256 << 20, 1}}

// isReadyToPack reports whether a section should end now, rather than take in more input rows. rows
// is the number of packed rows that its documents fill.
//
// A section normally ends with its window. Kept columns may end it sooner, and merging windows may end it later.
func (s *Stream) isReadyToPack(order Order, chunk *outputChunk, rows int) bool {
	if s.keepsColumns() && s.reachedMemoryLimit(chunk, rows) {
		return true
	}
	lastWindow := chunk.windows[len(chunk.windows)-1]
	if len(lastWindow.remaining) > 0 { // the window has more input rows
		return false
	}
	// When a run resumes with a changed stream, it first reads the input rows that were not delivered before (the
	// backlog). A window may have only a few of them, which would pack badly. So even without FullRows, such a
	// section may grow until it has as many input rows as a whole window.
	isSparse := chunk.InBacklog() && chunk.inputRows < chunk.firstWindowRows
	mayMergeWindows := order.FullRows || isSparse
	if mayMergeWindows {
		return s.reachedMergeLimit(chunk, rows)
	}
	return true // the section ends with its window
}

// reachedMemoryLimit reports whether a section with kept columns has many rows, or has reached one of chunkMemoryLimits.
func (s *Stream) reachedMemoryLimit(chunk *outputChunk, rows int) bool {
	padding := s.paddingFraction(chunk.tokens, rows)
	for _, limit := range chunkMemoryLimits {
		if chunk.outputBytes >= limit.bytes && padding <= limit.padding {
			return true
		}
	}
	return rows >= targetChunkRows
}

// reachedMergeLimit reports whether a section that packs into the given number of rows is large or dense enough.
func (s *Stream) reachedMergeLimit(chunk *outputChunk, rows int) bool {
	return rows >= targetChunkRows || chunk.tokens >= maxChunkTokens || s.paddingFraction(chunk.tokens, rows) <= targetPadding
}

// paddingFraction returns the fraction of the packed rows that the tokens leave empty.
func (s *Stream) paddingFraction(tokens, rows int) float64 {
	if rows == 0 {
		return 0
	}
	return 1 - float64(tokens)/float64(rows*s.packing.Length)
}
