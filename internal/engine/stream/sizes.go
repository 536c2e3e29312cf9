package stream

import (
	"math/bits"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file defines the sizes in which a stream processes its input rows. Checkpoints rely on them, so they must not
// change.
//
// The rows are loaded and shuffled one window at a time. A window is divided into chunks, which are produced and
// buffered independently. The rows of a chunk are passed to the user's transform in batches.

// windowLimit returns the maximum size of a shuffle window. packedLength is the number of tokens in a packed row, or 0
// without packing.
func (s *Stream) windowLimit(packedLength int) storage.WindowLimit {
	switch {
	case s.Window > 0: // the user has set the number of rows
		return storage.WindowLimit{Rows: s.Window, Bytes: 1 << 30}
	case packedLength > 0:
		const packedRows, bytesPerToken = 192, 4 // aim for this many packed rows of typical text
		bytes := packedRows * bytesPerToken * int64(packedLength)
		return storage.WindowLimit{Rows: 1 << 17, Bytes: min(max(1<<20, bytes), 32<<20)}
	}
	return storage.WindowLimit{Rows: 1 << 13, Bytes: 8 << 20}
}

// transformBatchRows returns the number of rows from w to pass to each call of the transform. It is a power of two,
// chosen to keep the input within about 256 KiB.
func (s *Stream) transformBatchRows(w *shuffleWindow) int {
	// Use fewer rows where the output may be far larger than the input, as decoded images are. That is the case if a
	// transform's output is not packed, or if packed rows keep columns such as images (Packing.Keep).
	maxRows := 256
	if s.Transform != nil && s.packing == nil {
		maxRows = 32
	}
	if s.hasKeptColumns() {
		maxRows = 4
	}
	const maxBytes = 256 << 10
	windowRows, windowBytes := int64(len(w.positions)), max(1, w.Size)
	rowsThatFit := max(1, maxBytes*windowRows/windowBytes)
	powerOfTwo := 1 << (bits.Len64(uint64(rowsThatFit)) - 1) // rounds down: 100 becomes 64
	return min(maxRows, powerOfTwo)
}

// inputRowsPerChunk returns the number of rows from w that one background task transforms into a chunk of output. With
// packing, small chunks may be merged later.
func (s *Stream) inputRowsPerChunk(w *shuffleWindow) int {
	if s.packsWholeWindows() { // true for packing without Packing.Keep; the window is then one chunk
		return max(1, len(w.shuffledRows))
	}
	return s.transformBatchRows(w)
}
