package bookmark

import (
	"cmp"
	"slices"
)

// Backlog lists the stored rows that a lane must read after a change, before it continues with its own
// passes. After a new transform, these are the undelivered rows of the current window. After a new number
// of lanes, they are a part of the old lanes' unread files. A Backlog is immutable.
type Backlog struct {
	Stretches []Stretch
	Next      Position // the position at which the lane continues after the last stretch
	// Holes are row numbers of the lane that were delivered out of order before the change, because some slots
	// of the global batch were ahead of others. They won't be requested again, so new rows must not get these
	// numbers. If rows 0 to 5 and 7 were delivered, the new rows are numbered 6, 8, 9 and so on.
	Holes Runs

	text string // the stored form, which StoredWith sets
}

// Stretch is a range of consecutive files in one pass. It begins at the row From, and ends before the file
// EndFile. Share and Windows may restrict it to some of those rows.
type Stretch struct {
	Lanes, Lane, Pass int // identify the list of files: lane Lane of Lanes reads it in this pass
	From              FileRow
	EndFile           int
	Share             Share

	// Windows is set if the stretch finishes sections that a change has interrupted. The stretch then has only
	// the selected rows. Length is the packed length before the change. The size of a window depends on it, so
	// the lane needs it to read the same windows again.
	Windows []Selection
	Length  int
}

// Share is one lane's part of a file that several lanes divide. Each row gets a pseudorandom 32-bit
// number, and belongs to the share whose range has that number. For example, {Above: 1<<31} and {Below:
// 1<<31} are the two halves of a file. The zero Share has all rows.
type Share struct{ Below, Above int } // how many numbers lie below and above the range

// ShareNumbers is how many numbers a row can get, and so the width of the zero Share.
const ShareNumbers = 1 << 32

// Has reports whether the row with this number belongs to the share.
func (s Share) Has(number int) bool { return s.Below <= number && number < ShareNumbers-s.Above }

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
	if at.Stretch == 0 {
		return Backlog{Next: at}
	}
	rest := Backlog{Stretches: slices.Clone(b.Stretches[len(b.Stretches)-at.Stretch:]), Next: b.Next}
	first := &rest.Stretches[0]
	first.From = FileRow{at.File, at.Row}
	if first.Windows == nil {
		return rest
	}
	first.Windows = slices.DeleteFunc(slices.Clone(first.Windows), func(w Selection) bool { return w.End().Compare(first.From) <= 0 })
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
	b.Stretches = b.Stretches[len(b.Stretches)-min(mark.Stretch, len(b.Stretches)):]
	b.Holes = b.Holes.Within(mark.Before, Samples)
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
