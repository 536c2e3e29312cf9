package stream

import (
	"cmp"
	"context"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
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
		pass = max(pass, j.Next.Pass)
		if j.Next.File > 0 || j.Next.Row > 0 {
			pass = max(pass, j.Next.Pass+1)
		}
	}
	return pass
}

// redeal returns the jump with which a new lane begins. old says how each of the earlier lanes would go on.
func (o *order) redeal(old []jump, lane int) jump {
	j := jump{Backlog: bookmark.Backlog{Next: bookmark.Position{Pass: endOfPasses(old)}}}
	// An old lane is o.Lanes units wide, and a new one len(old).
	first, end := lane*len(old), (lane+1)*len(old)
	for number := first / o.Lanes; number*o.Lanes < end; number++ {
		f := fraction{first: max(0, first-number*o.Lanes), end: min(o.Lanes, end-number*o.Lanes), of: o.Lanes}
		j.skipped = j.skipped || old[number].skipped
		if f.first == 0 {
			j.losses = j.losses.Plus(old[number].losses)
			j.omitted = j.omitted.Plus(old[number].omitted)
		}
		stretches := slices.Clone(old[number].Stretches)
		for at := old[number].Next; at.Pass < j.Next.Pass; at = (bookmark.Position{Pass: at.Pass + 1}) {
			s := o.stretchAt(bookmark.Backlog{}, len(old), number, at)
			s.From = bookmark.FileRow{File: at.File, Row: at.Row}
			stretches = append(stretches, s)
		}
		for _, s := range stretches {
			j.Stretches = append(j.Stretches, o.partOf(s, f)...)
		}
	}
	slices.SortStableFunc(j.Stretches, func(a, b bookmark.Stretch) int { return cmp.Compare(a.Pass, b.Pass) })
	return j
}

// partOf returns a fraction of a stretch.
func (o *order) partOf(s bookmark.Stretch, f fraction) (parts []bookmark.Stretch) {
	switch {
	case s.From.File >= s.EndFile:
		return nil
	case f.end-f.first == f.of:
		return []bookmark.Stretch{s}
	case s.Windows != nil:
		return partOfSelections(s, f)
	}
	// file returns the stretch of one file, with a fraction of its rows.
	file := func(from bookmark.FileRow, f fraction) bookmark.Stretch {
		part := s
		part.From, part.EndFile = from, from.File+1
		width := bookmark.ShareNumbers - s.Share.Below - s.Share.Above
		first, end := f.cut(width)
		part.Share = bookmark.Share{Below: s.Share.Below + first, Above: s.Share.Above + width - end}
		return part
	}
	if s.From.Row > 0 { // nobody knows how much of it is left
		parts = append(parts, file(s.From, f))
		s.From = bookmark.FileRow{File: s.From.File + 1}
	}
	starts := o.startsAmong(s.Lanes, s.Lane, s.Pass)
	s.EndFile = min(s.EndFile, len(starts)-1)
	if s.From.File >= s.EndFile {
		return parts
	}
	base := starts[s.From.File]
	first, end := f.cut(int(starts[s.EndFile] - base))
	for i := s.From.File; i < s.EndFile; i++ {
		start, size := int(starts[i]-base), int(starts[i+1]-starts[i])
		own := fraction{first: max(0, first-start), end: min(size, end-start), of: size}
		if own.first >= own.end {
			continue
		}
		part := file(bookmark.FileRow{File: i}, own)
		if last := len(parts) - 1; last >= 0 && parts[last].Share == (bookmark.Share{}) && part.Share == (bookmark.Share{}) {
			parts[last].EndFile = part.EndFile
		} else {
			parts = append(parts, part)
		}
	}
	return parts
}

// partOfSelections is partOf for the rest of some sections.
func partOfSelections(s bookmark.Stretch, f fraction) []bookmark.Stretch {
	var windows []bookmark.Selection
	for _, w := range s.Windows {
		w.Whole = w.Whole.Slice(f.cut(w.Whole.Size()))
		w.Partial = partOfUnits(w.Partial, f)
		windows = bookmark.AppendSelection(windows, w)
	}
	if windows == nil {
		return nil
	}
	s.From, s.Windows = windows[0].Start(), windows
	return []bookmark.Stretch{s}
}

// partOfUnits returns a fraction of what is to come of some units.
func partOfUnits(units []bookmark.Unit, f fraction) (parts []bookmark.Unit) {
	size := 0
	for _, u := range units {
		size += u.Size()
	}
	first, end := f.cut(size)
	for _, u := range units {
		if part := u.Slice(first, end); part.Size() > 0 {
			parts = append(parts, part)
		}
		first -= u.Size()
		end -= u.Size()
	}
	return parts
}

// changeLanes is findChanges for bookmarks that are from other lanes. All lanes jump, so it needn't compare any.
func (s *Stream) changeLanes(ctx context.Context, o *order, c *check) error {
	st := c.start
	marks := st.ByLane(o.EarlierLanes[st.Deal(st.Deals)])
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
