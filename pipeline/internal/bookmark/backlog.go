package bookmark

import "slices"

// Backlog lists the leftover input rows that a lane (one of a stream's parallel readers) must read first when a run
// resumes with a change. The lane then returns to its regular passes over its files.
//
// If the transform has changed, the leftovers are the rows that training has not received from the current window
// (a run of rows that are shuffled together). If the number of lanes has changed, they are a part of the old lanes'
// unread files. A Backlog is immutable.
type Backlog struct {
	Ranges []FileRange // the leftover rows, in reading order
	Next   Position    // the position at which the lane continues after the last range

	// UsedNumbers contains the numbers of output rows that were delivered out of order before the change. They will
	// not be requested again, so new rows must skip them. If rows 0 to 5 and 7 were delivered, it contains 7, and
	// the new rows are numbered 6, 8, 9 and so on.
	UsedNumbers IntSet

	encoded string // the serialized form; set only in the results of ToSave and Parse
}

// Start returns the position at which b.Ranges[i] begins. It returns b.Next if i is len(b.Ranges).
//
// A position identifies its range by RangesLeft, which counts from the end and so stays valid when finished ranges
// are removed. With 3 ranges, RangesLeft is 3 in the first, 1 in the last, and 0 after the backlog.
func (b Backlog) Start(i int) Position {
	if i == len(b.Ranges) {
		return b.Next
	}
	r := b.Ranges[i]
	return Position{RangesLeft: len(b.Ranges) - i, Pass: r.Pass, File: r.From.File, Row: r.From.Row}
}

// IndexOf returns the index in b.Ranges of the range that contains a position. It is the inverse of Start.
func (b Backlog) IndexOf(pos Position) int { return len(b.Ranges) - pos.RangesLeft }

// NextRange returns where a lane continues once it has finished the range or the regular pass that contains at.
func (b Backlog) NextRange(pos Position) Position {
	if pos.InBacklog() {
		return b.Start(b.IndexOf(pos) + 1)
	}
	return pos.NextPass()
}

// After returns the rest of the backlog, starting with the window that contains at. The result has no UsedNumbers.
func (b Backlog) After(pos Position) Backlog {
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

// ToSave returns the part of the backlog that must be saved with mark, the lane's first bookmark (saved
// position). It drops the ranges and UsedNumbers before mark, and returns nil if none are left.
func (b Backlog) ToSave(mark Bookmark) *Backlog {
	numFinished := max(0, b.IndexOf(mark.Position)) // the index is negative if mark's range was already removed
	rest := Backlog{Ranges: b.Ranges[numFinished:], Next: b.Next, UsedNumbers: b.UsedNumbers.Within(mark.FirstRow, NoLimit)}
	if len(rest.Ranges) == 0 && len(rest.UsedNumbers) == 0 {
		return nil
	}
	rest.encoded = encode(rest.writeTo)
	return &rest
}

// isLongerThan reports whether b has more ranges or more used numbers than other.
func (b Backlog) isLongerThan(other *Backlog) bool {
	return len(b.Ranges) > len(other.Ranges) || b.UsedNumbers.Size() > other.UsedNumbers.Size()
}
