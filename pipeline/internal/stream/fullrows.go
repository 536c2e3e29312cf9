package stream

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// These limits decide when a packed section ends.
//
// The last row of a packed section is half empty on average. That is 0.5 % of 100 rows, but 25 % if a
// selective filter leaves only 2 rows of a window. So with Order.FullRows, a section takes in the
// following windows until it has little padding or many rows. It never extends beyond its pass, so that no
// document of the next pass is delivered early.
const (
	littlePadding = 0.0025
	manyRows      = 100
	manyTokens    = 1 << 25 // limits the memory if rows are very long
)

// keptLimits bound the memory of a section with kept columns, which may hold large values such as images.
// Such a section grows by a few documents at a time. From 32 MiB on, it ends if it has at most 3 %
// padding. From 128 MiB on, it accepts 10 %, and at 256 MiB it always ends.
var keptLimits = [...]struct {
	bytes   int
	padding float64
}{{32 << 20, 0.03}, {128 << 20, 0.1}, {256 << 20, 1}}

// isComplete reports whether a packed section should end now, rather than take in more stored rows. rows
// is the number of packed rows that its documents fill.
func (s *Stream) isComplete(o *order, sec *laneSection, rows int) bool {
	if s.keepsColumns() && s.holdsEnough(sec, rows) {
		return true
	}
	// The last window still has rows that no section has taken, so this one can grow.
	if len(sec.windows[len(sec.windows)-1].later) > 0 {
		return false
	}
	// A backlog may select only a few rows of each window, which would pack badly. The section then grows
	// until it has a whole window's number of stored rows, even without FullRows.
	isThin := sec.Stretch > 0 && sec.lacking > 0
	return !o.FullRows && !isThin || s.isFull(sec, rows)
}

// holdsEnough reports whether a section with kept columns has many rows, or has reached one of keptLimits.
func (s *Stream) holdsEnough(sec *laneSection, rows int) bool {
	padding := s.padding(sec.tokens, rows)
	for _, limit := range keptLimits {
		if sec.bytes >= limit.bytes && padding <= limit.padding {
			return true
		}
	}
	return rows >= manyRows
}

// isFull reports whether a section with the given number of packed rows has reached one of the limits
// above.
func (s *Stream) isFull(sec *laneSection, rows int) bool {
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
	if sec.until == next.until {
		last := len(sec.windows) - 1
		next.windows[0].taken = next.windows[0].taken.Union(sec.windows[last].taken)
		sec.windows = sec.windows[:last]
	}
	for _, p := range next.pieces {
		p.window = len(sec.windows)
	}
	sec.windows = append(sec.windows, next.windows...)
	sec.pieces = append(sec.pieces, next.pieces...)
	sec.lacking -= next.inputs
	sec.bytes += next.bytes
	sec.leftOut += next.leftOut
	sec.tooLong += next.tooLong
	sec.inputs += next.inputs
	sec.size += next.size
	sec.tokens += next.tokens
	sec.until = next.until
	// Hash the two 32-bit hashes together, and keep the kind of rows in the lowest two bits.
	both := binary.LittleEndian.AppendUint64(nil, uint64(sec.hash)<<32|uint64(next.hash))
	sec.hash = int(crc32.Checksum(both, castagnoli))/bookmark.RowKinds*bookmark.RowKinds + sec.hash%bookmark.RowKinds
}

// packingStats sums up what a lane has read and packed in its current pass.
type packingStats struct {
	fromStart         bool // whether the production has read the pass from its start
	inputs, documents int
	sections, rows    int
	tokens            int
}

// warnOfPadding warns, once, if a filter leaves so little that rows are over 2 % padding.
// passEnded says that the pass has just ended.
func (s *Stream) warnOfPadding(o *order, stats packingStats, passEnded bool) {
	const enoughRows = 50 // in a section, so that one partly empty row is at most 2 % of it
	hasEnoughData := passEnded && stats.fromStart || !o.FullRows && stats.rows >= enoughRows/2
	padding := s.padding(stats.tokens, stats.rows)
	if !hasEnoughData || padding <= 0.02 || stats.rows >= enoughRows*stats.sections || 2*stats.documents >= stats.inputs {
		return
	}
	advice := "reduce Streaming.Lanes, use more data, or filter the dataset in advance with shardfeed.write"
	if !o.FullRows && s.Window > 0 {
		advice = "start a new run with Streaming.Window increased or unset"
	} else if !o.FullRows {
		advice = "start a new run to reduce the padding, because this run keeps the packing behavior of the older " +
			"shardfeed version that started it"
	}
	s.warningOfPadding.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: the transform returned only %d documents for %d input rows, "+
			"so the packed rows are %.0f%% padding, which also reduces this stream's share of the tokens in a mixture; %s",
			s.name, stats.documents, stats.inputs, 100*padding, advice))
	})
}
