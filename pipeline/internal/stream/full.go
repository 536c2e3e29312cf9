package stream

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// A packed block ends with a row that is half empty on average. That hardly matters if the block has
// many rows, but a selective filter leaves only a few of a window. So with Order.FullRows, a block
// takes in the following windows until it has little padding or many rows. It always ends with its
// pass, so that no document of the next one comes early.
const (
	littlePadding = 0.0025
	manyRows      = 100
	manyTokens    = 1 << 25 // limits the memory if rows are very long
)

// isFull reports whether a packed block that has so many rows needs no further window.
func (s *Stream) isFull(b *block, rows int) bool {
	return rows >= manyRows || b.tokens >= manyTokens || s.padding(b.tokens, rows) <= littlePadding
}

// padding returns the share of some packed rows that their tokens leave empty.
func (s *Stream) padding(tokens, rows int) float64 {
	if rows == 0 {
		return 0
	}
	return 1 - float64(tokens)/float64(rows*s.packing.Length)
}

// extend adds the documents of the next window to a block that isn't packed yet.
func (b *block) extend(next *block) {
	b.cuts = append(b.cuts, next.cuts...)
	b.inputs += next.inputs
	b.size += next.size
	b.tokens += next.tokens
	b.until = next.until
	both := binary.LittleEndian.AppendUint64(nil, uint64(b.hash)<<32|uint64(next.hash))
	b.hash = int(crc32.Checksum(both, castagnoli))/forms*forms + b.hash%forms
}

// yield sums up what a lane has got from its pass so far.
type yield struct {
	fromStart         bool // whether the run has read all of the pass
	inputs, documents int
	blocks, rows      int
	tokens            int
}

// warnOfPadding warns, once, if a filter leaves so little that rows are over 2 % padding.
// passEnded says that the yield is that of a whole pass.
func (s *Stream) warnOfPadding(o *order, y yield, passEnded bool) {
	const enoughRows = 50 // for one half-empty row
	known := passEnded && y.fromStart || !o.FullRows && y.rows >= enoughRows/2
	padding := s.padding(y.tokens, y.rows)
	if !known || padding <= 0.02 || y.rows >= enoughRows*y.blocks || 2*y.documents >= y.inputs {
		return
	}
	advice := "use fewer Streaming.Lanes or more data, or filter once with shardfeed.write"
	if !o.FullRows && s.Window > 0 {
		advice = "in a new run, leave out Streaming.Window, or make it larger"
	} else if !o.FullRows {
		advice = "this run keeps the windows of the release that began it, but a new run fills its rows"
	}
	s.warningOfPadding.Do(func() {
		s.Options.Warn(fmt.Sprintf("%s: the transform leaves %d documents of %d, so %.0f %% of their packed rows is padding, and a mixture gets as many fewer tokens from it: %s", s.name, y.documents, y.inputs, 100*padding, advice))
	})
}
