package stream

import (
	"cmp"
	"slices"
)

// backlog is what a lane reads after a change, before it goes on with its own passes. It doesn't change.
type backlog struct {
	stretches []stretch
	next      readPosition // where the lane goes on after them
	// holes are the rows of the lane that some slots had taken ahead of the others, before the change. Nobody asks
	// for them again, so the new rows go around them.
	holes runs

	text string // the stored form, if it is stored with a bookmark
}

// stretch is some consecutive files of a pass, and says which of their rows to take.
type stretch struct {
	lanes, lane, pass int // name the list of files: see order.filesAmong
	from              fileRow
	endFile           int
	share             share

	// windows is set if the stretch is the rest of some sections. It then has only the rows that these
	// select. length is the packed length with which the windows were read, and are read again.
	windows []selection
	length  int
}

// share is a range of the 32-bit numbers that rows draw from their seeds. Lanes that divide a file each
// have one. The zero share has all rows.
type share struct{ below, above int } // how many numbers lie outside

const shareNumbers = 1 << 32

func (s share) has(number int) bool { return s.below <= number && number < shareNumbers-s.above }

// start returns the position of stretch i, or next if i is their number.
func (b backlog) start(i int) readPosition {
	if i == len(b.stretches) {
		return b.next
	}
	s := b.stretches[i]
	return readPosition{stretch: len(b.stretches) - i, pass: s.pass, file: s.from.file, row: s.from.row}
}

// has reports whether a position is in the backlog or after it.
func (b backlog) has(at readPosition) bool { return at.stretch <= len(b.stretches) }

// stretchAt returns the stretch that has a position of a lane, which is one of so many. After the backlog, that
// is a whole pass.
func (b backlog) stretchAt(o *order, lanes, lane int, at readPosition) stretch {
	if at.stretch > 0 {
		return b.stretches[len(b.stretches)-at.stretch]
	}
	return stretch{lanes: lanes, lane: lane, pass: at.pass, endFile: len(o.groupOf(lanes, lane, at.pass))}
}

// after returns the backlog without what lies before a position, and without holes.
func (b backlog) after(at readPosition) backlog {
	if at.stretch == 0 {
		return backlog{next: at}
	}
	rest := backlog{stretches: slices.Clone(b.stretches[len(b.stretches)-at.stretch:]), next: b.next}
	first := &rest.stretches[0]
	first.from = fileRow{at.file, at.row}
	if first.windows == nil {
		return rest
	}
	first.windows = slices.DeleteFunc(slices.Clone(first.windows), func(w selection) bool { return w.end().compare(first.from) <= 0 })
	if len(first.windows) == 0 {
		rest.stretches = rest.stretches[1:]
	}
	return rest
}

// isLongerThan reports whether a rank has stored more of a backlog than another rank has.
func (b backlog) isLongerThan(other *backlog) bool {
	return len(b.stretches) > len(other.stretches) || b.holes.size() > other.holes.size()
}

// storedWith returns what a cursor needs of the backlog if the lane's first bookmark is mark, or nil.
func (b backlog) storedWith(mark Bookmark) *backlog {
	b.stretches = b.stretches[len(b.stretches)-min(mark.stretch, len(b.stretches)):]
	b.holes = b.holes.within(mark.before, Samples)
	if len(b.stretches) == 0 && len(b.holes) == 0 {
		return nil
	}
	b.text = encode(b.code)
	return &b
}

func (b *backlog) code(c *coder) {
	list(c, &b.stretches, func(s *stretch) {
		c.fields(&s.lanes, &s.lane, &s.pass, &s.from.file, &s.from.row, &s.endFile, &s.share.below, &s.share.above, &s.length)
		c.check(s.lane < s.lanes && s.lanes <= MaxLanes)
		codeSelections(c, &s.windows)
	})
	c.fields(&b.next.pass, &b.next.file, &b.next.row)
	c.runs(&b.holes)
}

func (r fileRow) compare(other fileRow) int {
	return cmp.Or(cmp.Compare(r.file, other.file), cmp.Compare(r.row, other.row))
}
