package stream

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// A packed section ends with a row that is half empty on average. That hardly matters if the section has
// many rows, but a selective filter leaves only a few of a window. So with Order.FullRows, a section
// takes in the following windows until it has little padding or many rows. It always ends with its
// pass, so that no document of the next one comes early.
const (
	littlePadding = 0.0025
	manyRows      = 100
	manyTokens    = 1 << 25 // limits the memory if rows are very long
)

// A section with kept columns is made a few documents at a time, since these may be large. The more bytes it
// has, the more padding it accepts to end.
var keptLimits = [...]struct {
	bytes   int
	padding float64
}{{32 << 20, 0.03}, {128 << 20, 0.1}, {256 << 20, 1}}

// isComplete reports whether a section that packs into so many rows takes in no further stored rows.
func (s *Stream) isComplete(o *order, sec *laneSection, rows int) bool {
	if s.keepsColumns() && s.holdsEnough(sec, rows) {
		return true
	}
	if len(sec.windows[len(sec.windows)-1].later) > 0 {
		return false
	}
	// A lane may take few rows of each window in a backlog. It then gathers as many as a window has.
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

// isFull reports whether a section that packs into so many rows needs no further window.
func (s *Stream) isFull(sec *laneSection, rows int) bool {
	return rows >= manyRows || sec.tokens >= manyTokens || s.padding(sec.tokens, rows) <= littlePadding
}

// padding returns the share of some packed rows that their tokens leave empty.
func (s *Stream) padding(tokens, rows int) float64 {
	if rows == 0 {
		return 0
	}
	return 1 - float64(tokens)/float64(rows*s.packing.Length)
}

// extend adds the next documents to a section that isn't packed yet.
func (sec *laneSection) extend(next *laneSection) {
	if sec.until == next.until {
		last := len(sec.windows) - 1
		next.windows[0].own = next.windows[0].own.Union(sec.windows[last].own)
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
	known := passEnded && stats.fromStart || !o.FullRows && stats.rows >= enoughRows/2
	padding := s.padding(stats.tokens, stats.rows)
	if !known || padding <= 0.02 || stats.rows >= enoughRows*stats.sections || 2*stats.documents >= stats.inputs {
		return
	}
	advice := "use fewer Streaming.Lanes or more data, or filter once with shardfeed.write"
	if !o.FullRows && s.Window > 0 {
		advice = "in a new run, leave out Streaming.Window, or make it larger"
	} else if !o.FullRows {
		advice = "this run keeps the windows of the release that began it, but a new run fills its rows"
	}
	s.warningOfPadding.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: the transform leaves %d documents of %d, so %.0f %% of their packed rows is padding, and a mixture gets as many fewer tokens from it: %s", s.name, stats.documents, stats.inputs, 100*padding, advice))
	})
}
