package stream

import (
	"cmp"
	"context"
	"math/bits"
	"slices"
)

// This file divides the work of a stream among another number of lanes.
//
// The new lanes can't just begin their own groups of files, since the old ones have read a part of the
// current pass. So they first finish that pass, and any later one that an old lane has begun. Lay the old
// lanes side by side, and cut that row into one equal part for each new lane. A new lane takes that
// fraction of all that the old ones have left: of their current sections, of the files that they are
// in, and of the bytes of their other files. A file that lies across a cut is read by both lanes, and each
// transforms its share of the rows. So all new lanes get to the next pass at about the same time.

// fraction is the part of something from first/of to end/of.
type fraction struct{ first, end, of int }

// cut returns that part of the numbers from 0 to n-1. Neighbouring fractions get neighbouring parts.
func (f fraction) cut(n int) (first, end int) {
	return mulDiv(n, f.first, f.of), mulDiv(n, f.end, f.of)
}

// mulDiv returns a·b/d. The product may exceed an int, and the result must not.
func mulDiv(a, b, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	quotient, _ := bits.Div64(high, low, uint64(d))
	return int(quotient)
}

// endOfPasses returns the first pass that none of some lanes has begun.
func endOfPasses(old []jump) (pass int) {
	for _, j := range old {
		pass = max(pass, j.next.pass)
		if j.next.file > 0 || j.next.row > 0 {
			pass = max(pass, j.next.pass+1)
		}
	}
	return pass
}

// redeal returns the jump with which a new lane begins. old says how each of the earlier lanes would go on.
func (o *order) redeal(old []jump, lane int) jump {
	j := jump{backlog: backlog{next: readPosition{pass: endOfPasses(old)}}}
	// An old lane is o.Lanes units wide, and a new one len(old).
	first, end := lane*len(old), (lane+1)*len(old)
	for number := first / o.Lanes; number*o.Lanes < end; number++ {
		f := fraction{first: max(0, first-number*o.Lanes), end: min(o.Lanes, end-number*o.Lanes), of: o.Lanes}
		j.skipped = j.skipped || old[number].skipped
		if f.first == 0 {
			j.losses = j.losses.plus(old[number].losses)
			j.omitted = j.omitted.plus(old[number].omitted)
		}
		stretches := slices.Clone(old[number].stretches)
		for at := old[number].next; at.pass < j.next.pass; at = (readPosition{pass: at.pass + 1}) {
			s := backlog{}.stretchAt(o, len(old), number, at)
			s.from = fileRow{at.file, at.row}
			stretches = append(stretches, s)
		}
		for _, s := range stretches {
			j.stretches = append(j.stretches, o.partOf(s, f)...)
		}
	}
	slices.SortStableFunc(j.stretches, func(a, b stretch) int { return cmp.Compare(a.pass, b.pass) })
	return j
}

// partOf returns a fraction of a stretch.
func (o *order) partOf(s stretch, f fraction) (parts []stretch) {
	switch {
	case s.from.file >= s.endFile:
		return nil
	case f.end-f.first == f.of:
		return []stretch{s}
	case s.windows != nil:
		return partOfSelections(s, f)
	}
	// file returns the stretch of one file, with a fraction of its rows.
	file := func(from fileRow, f fraction) stretch {
		part := s
		part.from, part.endFile = from, from.file+1
		width := shareNumbers - s.share.below - s.share.above
		first, end := f.cut(width)
		part.share = share{below: s.share.below + first, above: s.share.above + width - end}
		return part
	}
	if s.from.row > 0 { // nobody knows how much of it is left
		parts = append(parts, file(s.from, f))
		s.from = fileRow{file: s.from.file + 1}
	}
	starts := o.startsAmong(s.lanes, s.lane, s.pass)
	s.endFile = min(s.endFile, len(starts)-1)
	if s.from.file >= s.endFile {
		return parts
	}
	base := starts[s.from.file]
	first, end := f.cut(int(starts[s.endFile] - base))
	for i := s.from.file; i < s.endFile; i++ {
		start, size := int(starts[i]-base), int(starts[i+1]-starts[i])
		own := fraction{first: max(0, first-start), end: min(size, end-start), of: size}
		if own.first >= own.end {
			continue
		}
		part := file(fileRow{file: i}, own)
		if last := len(parts) - 1; last >= 0 && parts[last].share == (share{}) && part.share == (share{}) {
			parts[last].endFile = part.endFile
		} else {
			parts = append(parts, part)
		}
	}
	return parts
}

// partOfSelections is partOf for the rest of some sections.
func partOfSelections(s stretch, f fraction) []stretch {
	var windows []selection
	for _, w := range s.windows {
		w.whole = w.whole.slice(f.cut(w.whole.size()))
		w.partial = partOfUnits(w.partial, f)
		windows = appendSelection(windows, w)
	}
	if windows == nil {
		return nil
	}
	s.from, s.windows = windows[0].start(), windows
	return []stretch{s}
}

// partOfUnits returns a fraction of what is to come of some units.
func partOfUnits(units []unit, f fraction) (parts []unit) {
	size := 0
	for _, u := range units {
		size += u.size()
	}
	first, end := f.cut(size)
	for _, u := range units {
		if part := u.slice(first, end); part.size() > 0 {
			parts = append(parts, part)
		}
		first -= u.size()
		end -= u.size()
	}
	return parts
}

// changeLanes is findChanges for bookmarks that are from other lanes. All lanes jump, so it needn't compare any.
func (s *Stream) changeLanes(ctx context.Context, o *order, c *check) error {
	st := c.start
	marks := st.byLane(o.EarlierLanes[st.deal(st.Deals)])
	estimated := s.estimating(ctx, o, marks)
	isNearby := st.CanChange() != nil
	old := make([]jump, len(marks))
	for lane, own := range marks {
		if len(own) > 0 {
			old[lane] = o.jumpFrom(len(marks), own)
			continue
		}
		if st.Coverage.Exact { // only skipped steps have had rows of it
			continue
		}
		isNearby = true
		j, err := estimated(lane, 0)
		if err != nil {
			return err
		}
		old[lane] = *cmp.Or(j, new(jump))
	}
	jumps := make([]*jump, o.Lanes)
	for lane := st.FirstLane; lane < st.EndLane; lane++ {
		jumps[lane] = new(o.redeal(old, lane))
	}
	if s.applyJumps(o, c, jumps) {
		s.warnOfChange(st, jumps, change{isNearby: isNearby})
	}
	return nil
}
