package bookmark

import "slices"

// Backlog lists the input rows that were still unread when a run resumed with a changed stream. A lane (one of the
// stream's parallel readers) reads its backlog first and then returns to its own files.
//
// After a change of transform, the backlog holds the rows of the current shuffle window that training has not received.
// After a change in the number of lanes, it holds part of the old lanes' unread files. A Backlog is immutable.
type Backlog struct {
	Ranges []FileRange // the leftover rows, in reading order
	Next   Position    // the position at which the lane continues after the last range

	// UsedRowNumbers contains the numbers of output rows that were delivered out of order before the change. They will
	// not be requested again, so new rows must skip them. If rows 0 to 5 and 7 were delivered, it contains 7, and the
	// new rows are numbered 6, 8, 9 and so on.
	UsedRowNumbers IntSet

	encoded string // the serialized form; set only in the results of ForCheckpoint and Parse
}

// RangeStart returns the read position at which b.Ranges[i] begins, or b.Next if i is len(b.Ranges).
//
// The position identifies its range by RangesLeft, which counts from the end and so stays valid when finished ranges
// are removed.
func (b Backlog) RangeStart(i int) Position {
	if i == len(b.Ranges) {
		return b.Next
	}
	r := b.Ranges[i]
	return Position{RangesLeft: len(b.Ranges) - i, Pass: r.Pass, File: r.From.File, Row: r.From.Row}
}

// IndexOf returns the index in b.Ranges of the range that contains pos. It is the inverse of RangeStart.
func (b Backlog) IndexOf(pos Position) int { return len(b.Ranges) - pos.RangesLeft }

// NextRange returns the position at which reading continues after the file range that contains pos. If pos is not in
// the backlog, that is the start of the next pass over the files.
func (b Backlog) NextRange(pos Position) Position {
	if pos.InBacklog() {
		return b.RangeStart(b.IndexOf(pos) + 1)
	}
	return pos.NextPass()
}

// RemainingFrom returns the part of the backlog from the shuffle window at pos onward. It does not copy UsedRowNumbers.
func (b Backlog) RemainingFrom(pos Position) Backlog {
	if !pos.InBacklog() {
		return Backlog{Next: pos}
	}
	ranges := slices.Clone(b.Ranges[b.IndexOf(pos):])
	current := &ranges[0]
	current.From = pos.WindowStart()
	// A range may be restricted to selected rows of some windows. Drop the finished windows, and then the range
	// itself if none is left.
	if current.SelectsRows() {
		isFinished := func(w Selection) bool { return w.End().Compare(current.From) <= 0 }
		current.Windows = slices.DeleteFunc(slices.Clone(current.Windows), isFinished)
		if len(current.Windows) == 0 {
			ranges = ranges[1:]
		}
	}
	return Backlog{Ranges: ranges, Next: b.Next}
}

// ForCheckpoint returns the unfinished part of the backlog, encoded for a checkpoint. It drops the file ranges and used
// row numbers that precede the read position mark, and returns nil if nothing remains.
func (b Backlog) ForCheckpoint(mark Bookmark) *Backlog {
	numFinished := max(0, b.IndexOf(mark.Position)) // the index is negative if mark's range was already removed
	rest := Backlog{Ranges: b.Ranges[numFinished:], Next: b.Next, UsedRowNumbers: b.UsedRowNumbers.Clip(mark.FirstRow, NoLimit)}
	if len(rest.Ranges) == 0 && len(rest.UsedRowNumbers) == 0 {
		return nil
	}
	rest.encoded = encode(rest.writeTo)
	return &rest
}

// isLongerThan reports whether b has more entries than other in either Ranges or UsedRowNumbers.
func (b Backlog) isLongerThan(other *Backlog) bool {
	return len(b.Ranges) > len(other.Ranges) || b.UsedRowNumbers.Size() > other.UsedRowNumbers.Size()
}
