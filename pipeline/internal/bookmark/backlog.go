package bookmark

import (
	"cmp"
	"slices"
)

// Backlog is what a lane reads after a change, before it goes on with its own passes. It doesn't change.
type Backlog struct {
	Stretches []Stretch
	Next      Position // where the lane goes on after them
	// Holes are the rows of the lane that some slots had taken ahead of the others, before the change. Nobody asks
	// for them again, so the new rows go around them.
	Holes Runs

	text string // the stored form, if it is stored with a bookmark
}

// Stretch is some consecutive files of a pass, and says which of their rows to take.
type Stretch struct {
	Lanes, Lane, Pass int // name the list of files: see order.filesAmong
	From              FileRow
	EndFile           int
	Share             Share

	// Windows is set if the stretch is the rest of some sections. It then has only the rows that these
	// select. length is the packed length with which the windows were read, and are read again.
	Windows []Selection
	Length  int
}

// Share is a range of the 32-bit numbers that rows draw from their seeds. Lanes that divide a file each
// have one. The zero share has all rows.
type Share struct{ Below, Above int } // how many numbers lie outside

const ShareNumbers = 1 << 32

// Has reports whether the row with this number belongs to the share.
func (s Share) Has(number int) bool { return s.Below <= number && number < ShareNumbers-s.Above }

// Start returns the position of stretch i, or next if i is their number.
func (b Backlog) Start(i int) Position {
	if i == len(b.Stretches) {
		return b.Next
	}
	s := b.Stretches[i]
	return Position{Stretch: len(b.Stretches) - i, Pass: s.Pass, File: s.From.File, Row: s.From.Row}
}

// has reports whether a position is in the backlog or after it.
func (b Backlog) has(at Position) bool { return at.Stretch <= len(b.Stretches) }

// After returns the backlog without what lies before a position, and without holes.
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

// isLongerThan reports whether a rank has stored more of a backlog than another rank has.
func (b Backlog) isLongerThan(other *Backlog) bool {
	return len(b.Stretches) > len(other.Stretches) || b.Holes.Size() > other.Holes.Size()
}

// StoredWith returns what a cursor needs of the backlog if the lane's first bookmark is mark, or nil.
func (b Backlog) StoredWith(mark Bookmark) *Backlog {
	b.Stretches = b.Stretches[len(b.Stretches)-min(mark.Stretch, len(b.Stretches)):]
	b.Holes = b.Holes.Within(mark.Before, Samples)
	if len(b.Stretches) == 0 && len(b.Holes) == 0 {
		return nil
	}
	b.text = encode(b.code)
	return &b
}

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
