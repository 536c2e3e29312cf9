package bookmark

import "slices"

// Progress records which output rows of a lane (one of a stream's parallel readers) have been delivered to training, on
// all ranks together. Rows may be delivered out of order.
//
// A step may consist of several batches, so a state can be saved in the middle of one. That whole step then counts as
// delivered. For example, the finished steps used rows 0 to 3, and the step in progress has rows 4, 5 and 7. Then
// Passed is 4, Taken is 6, Ahead is [7], and Reached returns 8.
type Progress struct {
	Passed int   // the finished steps used all rows below this number
	Taken  int   // all rows below this number are delivered, counting the step in progress
	Ahead  []int // the delivered rows beyond Taken
}

// Reached returns one past the highest row number delivered to training.
func (p Progress) Reached() int {
	if len(p.Ahead) == 0 {
		return p.Taken
	}
	return slices.Max(p.Ahead) + 1
}

// PendingRows returns the output rows covered by b that have not yet been delivered to training.
func (p Progress) PendingRows(b Bookmark) IntSet {
	deliveredAhead := SetOf(slices.Clone(p.Ahead))
	return RangeSet(max(b.FirstRow, p.Taken), b.End()).Difference(deliveredAhead)
}
