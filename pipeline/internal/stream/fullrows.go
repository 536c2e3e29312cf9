package stream

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file decides how many documents are packed together. The documents that are packed together form a
// section. A section normally comes from one window, which is a chunk of input rows that are shuffled
// together.
//
// The last row of a section is half empty on average. That is 0.5% padding in 100 rows, but 25% if a selective
// filter leaves only 2 rows. So with Order.FullRows, a section is merged with the following windows until it
// packs well. It never extends into the next pass over the files, which would repeat documents early.

// A section takes in no further window once it has reached any of these limits.
const (
	littlePadding = 0.0025  // the padding has fallen to this fraction
	manyRows      = 100     // the number of packed rows
	manyTokens    = 1 << 25 // limits the memory if rows are very long
)

// keptLimits bound the memory of a section with kept columns (Packing.Keep), which may contain large images.
// Such a section grows by a few documents at a time. From 32 MiB on, it ends if it has at most 3 %
// padding. From 128 MiB on, it accepts 10 %, and at 256 MiB it always ends.
var keptLimits = [...]struct {
	bytes   int
	padding float64
}{{32 << 20, 0.03}, {128 << 20, 0.1}, {256 << 20, 1}}

// isComplete reports whether a packed section should end now, rather than take in more stored rows. rows
// is the number of packed rows that its documents fill.
//
// A section normally ends with its window. Kept columns may end it sooner, and merging windows may end it later.
func (s *Stream) isComplete(o *order, sec *laneSection, rows int) bool {
	if s.keepsColumns() && s.reachedKeptLimit(sec, rows) {
		return true
	}
	lastWindow := sec.windows[len(sec.windows)-1]
	hasUnusedInputRows := len(lastWindow.later) > 0
	if hasUnusedInputRows {
		return false
	}
	// After a resume with a change, the leftover rows (the backlog) may be only a few per window, which would
	// pack badly. Such a section may grow to the size of a whole window even without FullRows.
	isSmallerThanWindow := sec.missingInputs > 0
	isSparse := sec.InBacklog() && isSmallerThanWindow
	mayMergeWindows := o.FullRows || isSparse
	if mayMergeWindows {
		return s.reachedMergeLimit(sec, rows)
	}
	return true // the section ends with its window
}

// reachedKeptLimit reports whether a section with kept columns has many rows, or has reached one of keptLimits.
func (s *Stream) reachedKeptLimit(sec *laneSection, rows int) bool {
	padding := s.padding(sec.tokens, rows)
	for _, limit := range keptLimits {
		if sec.bytes >= limit.bytes && padding <= limit.padding {
			return true
		}
	}
	return rows >= manyRows
}

// reachedMergeLimit reports whether a section that packs into the given number of rows is large or dense enough.
func (s *Stream) reachedMergeLimit(sec *laneSection, rows int) bool {
	return rows >= manyRows || sec.tokens >= manyTokens || s.padding(sec.tokens, rows) <= littlePadding
}

// padding returns the fraction of the packed rows that the tokens leave empty.
func (s *Stream) padding(tokens, rows int) float64 {
	if rows == 0 {
		return 0
	}
	return 1 - float64(tokens)/float64(rows*s.packing.Length)
}

// extend merges the following section into sec. Neither is packed yet. If next continues sec's last
// window, the two entries for that window become one.
func (sec *laneSection) extend(next *laneSection) {
	continuesSameWindow := sec.until == next.until // until is where a section's last window ends
	if continuesSameWindow {
		// Keep only next's entry, and make it list the input rows that either section has taken from the window.
		last := len(sec.windows) - 1
		next.windows[0].taken = next.windows[0].taken.Union(sec.windows[last].taken)
		sec.windows = sec.windows[:last]
	}
	// next has a single window. Point its documents to the index that this window is about to get.
	for _, p := range next.pieces {
		p.result.window = len(sec.windows)
	}
	sec.windows = append(sec.windows, next.windows...)
	sec.pieces = append(sec.pieces, next.pieces...)
	sec.missingInputs -= next.inputs
	sec.bytes += next.bytes
	sec.leftOut += next.leftOut
	sec.tooLong += next.tooLong
	sec.inputs += next.inputs
	sec.size += next.size
	sec.tokens += next.tokens
	sec.until = next.until
	// Hash the two 32-bit hashes together. The lowest two bits of a hash are a tag, which must be preserved.
	both := binary.LittleEndian.AppendUint64(nil, uint64(sec.hash)<<32|uint64(next.hash))
	rowKindTag := sec.hash % bookmark.RowKinds
	sec.hash = withRowKind(crc32.Checksum(both, castagnoli), rowKindTag)
}

// packingStats sums up what a lane has read and packed in its current pass.
type packingStats struct {
	fromStart         bool // whether the read session has read the pass from its start
	inputs, documents int  // the rows passed to the transform, and those that it returned
	sections, rows    int  // the packed sections, and their packed rows
	tokens            int
}

// warnOfPadding warns, once, if a filter leaves so little that rows are over 2 % padding.
// passEnded says that the pass has just ended.
func (s *Stream) warnOfPadding(o *order, stats packingStats, passEnded bool) {
	const enoughRows = 50 // in a section of this many rows, one partly empty row is at most 2% padding
	// With FullRows, only a whole pass can be too small. Without it, the first 25 packed rows show the problem.
	sawWholePass := passEnded && stats.fromStart
	sawEnoughRows := !o.FullRows && stats.rows >= enoughRows/2
	if !sawWholePass && !sawEnoughRows {
		return
	}
	padding := s.padding(stats.tokens, stats.rows)
	sectionsAreSmall := stats.rows < enoughRows*stats.sections // the mean section has fewer than enoughRows rows
	dropsMostRows := 2*stats.documents < stats.inputs
	causedByFilter := sectionsAreSmall && dropsMostRows
	if padding <= 0.02 || !causedByFilter {
		return
	}
	advice := "reduce Streaming.Lanes, use more data, or filter the dataset in advance with shardfeed.write"
	switch {
	case o.FullRows: // the advice above applies
	case s.Window > 0:
		advice = "start a new run with Streaming.Window increased or unset"
	default:
		advice = "start a new run to reduce the padding, because this run keeps the packing behavior of the older " +
			"shardfeed version that started it"
	}
	s.paddingWarning.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: the transform returned only %d documents for %d input rows, "+
			"so the packed rows are %.0f%% padding and this stream contributes fewer tokens than intended; %s",
			s.name, stats.documents, stats.inputs, 100*padding, advice))
	})
}
