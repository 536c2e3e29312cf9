package bookmark

import (
	"cmp"
	"slices"
)

// Backlog lists the leftover input rows that a lane (one of a stream's independent sequences of rows) must
// read after a run resumes with a change. The lane then returns to its regular passes over its files.
//
// If the transform has changed, the leftovers are the undelivered rows of the current shuffle window. If the
// number of lanes has changed, they are a part of the old lanes' unread files. A Backlog is immutable.
type Backlog struct {
	Stretches []Stretch
	Next      Position // the position at which the lane continues after the last stretch
	// Holes are row numbers of the lane that were delivered out of order before the change. They will not be
	// requested again, so new rows must skip them. If rows 0 to 5 and 7 were delivered, the new rows are
	// numbered 6, 8, 9 and so on.
	Holes Runs

	text string // the stored form, which StoredWith sets
}

// Stretch is a range of consecutive files in one pass. It begins at the row From, and ends before the file
// EndFile. Share and Windows may restrict it to some of those rows.
type Stretch struct {
	// Lanes, Lane and Pass identify the list of files that From and EndFile index: the files of lane Lane in pass Pass,
	// when the stream has Lanes lanes. After a change of the number of lanes, this is one of the old lanes.
	Lanes, Lane, Pass int
	From              FileRow
	EndFile           int
	Share             Share

	// Windows, if set, restricts the stretch to selected rows of the shuffle windows that a change interrupted.
	Windows []Selection
	// Length is the packed row length before the change, which is needed to read the same Windows again.
	Length int
}

// SelectsRows reports whether the stretch is restricted to the rows in s.Windows.
func (s Stretch) SelectsRows() bool { return s.Windows != nil }

// SelectionEnd returns the row after the last window in s.Windows, which must not be empty.
func (s Stretch) SelectionEnd() FileRow { return s.Windows[len(s.Windows)-1].End() }

// Share is one lane's part of a file that several lanes divide. Each row gets a pseudorandom 32-bit number, and a
// share contains the rows whose numbers lie in a range.
//
// Below is how many numbers lie below that range, and Above is how many lie above it. So the zero Share excludes
// nothing, and {Above: 1<<31} excludes the upper half of the numbers.
type Share struct{ Below, Above int }

// ShareNumbers is how many numbers a row can get, and so the width of the zero Share.
const ShareNumbers = 1 << 32

// Has reports whether the row with this number belongs to the share.
func (s Share) Has(number int) bool { return s.Below <= number && number < ShareNumbers-s.Above }

// IsAll reports whether the share contains all rows of the file.
func (s Share) IsAll() bool { return s == Share{} }

// IndexOf returns the index in b.Stretches of a position in the backlog. Position.Stretch counts from the end,
// so that it stays valid when finished stretches are removed. With 3 stretches, it is 3 in the first, 1 in the
// last, and 0 after the backlog.
func (b Backlog) IndexOf(at Position) int { return len(b.Stretches) - at.Stretch }

// NextStretch returns where a lane continues once it has finished the stretch or the pass that contains at.
func (b Backlog) NextStretch(at Position) Position {
	if at.InBacklog() {
		return b.Start(b.IndexOf(at) + 1)
	}
	return at.NextPass()
}

// Start returns the position at which stretch i begins. It returns Next if i is len(b.Stretches).
func (b Backlog) Start(i int) Position {
	if i == len(b.Stretches) {
		return b.Next
	}
	s := b.Stretches[i]
	return Position{Stretch: len(b.Stretches) - i, Pass: s.Pass, File: s.From.File, Row: s.From.Row}
}

// has reports whether a position is in the backlog or after it.
func (b Backlog) has(at Position) bool { return at.Stretch <= len(b.Stretches) }

// After returns the part of the backlog from a position on. The result has no holes.
func (b Backlog) After(at Position) Backlog {
	if !at.InBacklog() {
		return Backlog{Next: at}
	}
	rest := Backlog{Stretches: slices.Clone(b.Stretches[b.IndexOf(at):]), Next: b.Next}
	first := &rest.Stretches[0]
	first.From = FileRow{at.File, at.Row}
	if !first.SelectsRows() {
		return rest
	}
	isFinished := func(w Selection) bool { return w.End().Compare(first.From) <= 0 }
	first.Windows = slices.DeleteFunc(slices.Clone(first.Windows), isFinished)
	if len(first.Windows) == 0 {
		rest.Stretches = rest.Stretches[1:]
	}
	return rest
}

// isLongerThan reports whether b has more stretches or more holes than other. Ranks that share a lane may
// have stored different amounts of its backlog, and a resume uses the longest.
func (b Backlog) isLongerThan(other *Backlog) bool {
	return len(b.Stretches) > len(other.Stretches) || b.Holes.Size() > other.Holes.Size()
}

// StoredWith returns the part of the backlog that a cursor must store with mark, the lane's first
// bookmark. It drops the stretches and holes before mark, and returns nil if none are left.
func (b Backlog) StoredWith(mark Bookmark) *Backlog {
	finished := max(0, b.IndexOf(mark.Position))
	b.Stretches = b.Stretches[finished:] // b is a copy
	firstRow := mark.Before
	b.Holes = b.Holes.Within(firstRow, Samples) // Samples exceeds every row number
	if len(b.Stretches) == 0 && len(b.Holes) == 0 {
		return nil
	}
	b.text = encode(b.code)
	return &b
}

// code writes or reads the stored form: see [coder].
func (b *Backlog) code(c *coder) {
	list(c, &b.Stretches, func(s *Stretch) {
		c.fields(&s.Lanes, &s.Lane, &s.Pass, &s.From.File, &s.From.Row, &s.EndFile, &s.Share.Below, &s.Share.Above, &s.Length)
		c.check(s.Lane < s.Lanes && s.Lanes <= MaxLanes)
		codeSelections(c, &s.Windows)
	})
	c.fields(&b.Next.Pass, &b.Next.File, &b.Next.Row)
	c.runs(&b.Holes)
}

// Compare orders rows by file, and then by row. It returns -1, 0 or 1.
func (r FileRow) Compare(other FileRow) int {
	return cmp.Or(cmp.Compare(r.File, other.File), cmp.Compare(r.Row, other.Row))
}
