package stream

import (
	"cmp"
	"context"
	"math/bits"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file lets a run resume with a different number of lanes. A lane is one of a stream's independent
// sequences of rows, and reads one group of files per pass. The unfinished work of a lane is described by a
// jump (jump.go), which contains a list of stretches. A stretch is a range of files, possibly restricted to
// selected rows.
//
// The new lanes can't just begin their own groups of files, because they would repeat the rows that the
// old lanes have read in the current pass. So they first finish that pass, and any later one that an old
// lane has begun. Each new lane takes an equal part of the old lanes. From 2 lanes to 3:
//
//	old  |     0     |     1     |
//	new  |   0   |   1   |   2   |
//
// New lane 1 takes the last third of old lane 0's remaining work, and the first third of old lane 1's. So all new
// lanes reach the next pass at about the same time.
//
// Three kinds of work are divided separately: the rows that were loaded but not delivered, the rest of the current
// file, and the bytes of the unread files. If a cut falls inside a file, both lanes read the file, and each
// transforms its share of the rows.

// fraction is a range within a whole, from first/of to end/of. For example, {2, 3, 3} is the last third.
type fraction struct{ first, end, of int }

// cut applies the fraction to the numbers from 0 to n-1. Adjacent fractions get ranges without a gap or an
// overlap.
func (f fraction) cut(n int) (first, end int) {
	return mulDiv(n, f.first, f.of), mulDiv(n, f.end, f.of)
}

// mulDiv returns a*b/d without overflow in the product. The result must fit in an int.
func mulDiv(a, b, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	quotient, _ := bits.Div64(high, low, uint64(d))
	return int(quotient)
}

// firstUnstartedPass returns the first pass that no old lane has begun. jump.Next is where a lane's regular reading resumes.
func firstUnstartedPass(old []jump) (pass int) {
	for _, j := range old {
		pass = max(pass, j.Next.Pass)
		if j.Next.File > 0 || j.Next.Row > 0 {
			pass = max(pass, j.Next.Pass+1)
		}
	}
	return pass
}

// redeal returns the jump that starts a new lane. old has the remaining work of each old lane, as a jump.
func (o *order) redeal(old []jump, lane int) jump {
	firstFreshPass := firstUnstartedPass(old)
	j := jump{Backlog: bookmark.Backlog{Next: bookmark.Position{Pass: firstFreshPass}}}
	// Divide all work into len(old)*o.Lanes equal units, so that every old and new lane has a whole number of them,
	// its width. From 2 lanes to 3, there are 6 units. The old lanes cover [0, 3) and [3, 6), and the new lanes
	// cover [0, 2), [2, 4) and [4, 6).
	oldWidth := o.Lanes
	newWidth := len(old)
	first, end := lane*newWidth, (lane+1)*newWidth
	for oldLane := first / oldWidth; oldLane*oldWidth < end; oldLane++ {
		work := old[oldLane]
		oldStart := oldLane * oldWidth
		// f is the part of the old lane that the new lane overlaps.
		f := fraction{first: max(0, first-oldStart), end: min(oldWidth, end-oldStart), of: oldWidth}
		j.skipped = j.skipped || work.skipped
		// Only one new lane inherits an old lane's count of dropped documents, so that they are counted once.
		if f.first == 0 {
			j.losses = j.losses.Plus(work.losses)
			j.omitted = j.omitted.Plus(work.omitted)
		}
		// The old lane still had to read its own stretches, and then the rest of each unfinished pass.
		stretches := slices.Clone(work.Stretches)
		for at := work.Next; at.Pass < firstFreshPass; at = at.NextPass() {
			s := o.stretchAt(bookmark.Backlog{}, len(old), oldLane, at)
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

// partOf returns the stretches that make up a fraction of s. It divides unread files by their bytes.
func (o *order) partOf(s bookmark.Stretch, f fraction) (parts []bookmark.Stretch) {
	switch {
	case s.From.File >= s.EndFile:
		return nil
	case f.end-f.first == f.of: // the fraction is the whole
		return []bookmark.Stretch{s}
	case s.SelectsRows():
		return partOfSelections(s, f)
	}
	if s.From.Row > 0 { // the remaining bytes of a partly read file are unknown, so divide it separately
		parts = append(parts, shareOfFile(s, s.From, f))
		s.From = bookmark.FileRow{File: s.From.File + 1}
	}
	starts := o.fileOffsets(s.Lanes, s.Lane, s.Pass) // the cumulative file sizes, starting with 0
	s.EndFile = min(s.EndFile, len(starts)-1)
	if s.From.File >= s.EndFile {
		return parts
	}
	// Find the fraction's byte range within the unread files, and take the part of each file that it overlaps.
	base := starts[s.From.File]
	first, end := f.cut(int(starts[s.EndFile] - base))
	for i := s.From.File; i < s.EndFile; i++ {
		start, size := int(starts[i]-base), int(starts[i+1]-starts[i])
		inFile := fraction{first: max(0, first-start), end: min(size, end-start), of: size}
		if inFile.first >= inFile.end {
			continue
		}
		part := shareOfFile(s, bookmark.FileRow{File: i}, inFile)
		// Merge consecutive whole files into one stretch.
		last := len(parts) - 1
		followsWholeFile := last >= 0 && parts[last].Share.IsAll()
		if followsWholeFile && part.Share.IsAll() {
			parts[last].EndFile = part.EndFile
		} else {
			parts = append(parts, part)
		}
	}
	return parts
}

// shareOfFile returns a stretch with a fraction of the rows that s has in one file, starting at from.
//
// A share selects the rows whose hashes lie in a range. It excludes the lowest Below and the highest Above hashes.
// s may already be limited to a share, which is then subdivided. If there were 100 hashes, the second half of
// {Below: 20, Above: 40} would be {Below: 40, Above: 40}.
func shareOfFile(s bookmark.Stretch, from bookmark.FileRow, f fraction) bookmark.Stretch {
	part := s
	part.From = from
	part.EndFile = from.File + 1
	width := bookmark.ShareNumbers - s.Share.Below - s.Share.Above
	first, end := f.cut(width)
	part.Share = bookmark.Share{Below: s.Share.Below + first, Above: s.Share.Above + width - end}
	return part
}

// partOfSelections returns a fraction of a stretch that is restricted to selected rows. It divides the
// undelivered rows of each shuffle window.
func partOfSelections(s bookmark.Stretch, f fraction) []bookmark.Stretch {
	var windows []bookmark.Selection
	for _, w := range s.Windows {
		// Whole lists the rows with no delivered output, and Partial those with some.
		first, end := f.cut(w.Whole.Size())
		w.Whole = w.Whole.Slice(first, end)
		w.Partial = partOfUnits(w.Partial, f)
		windows = bookmark.AppendSelection(windows, w)
	}
	if windows == nil {
		return nil
	}
	s.From = windows[0].Start()
	s.Windows = windows
	return []bookmark.Stretch{s}
}

// partOfUnits returns a fraction of the remaining output of partially delivered rows (see [bookmark.Unit]).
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
		// Make the range relative to the next unit.
		first -= u.Size()
		end -= u.Size()
	}
	return parts
}

// changeLanes restarts this rank's lanes from bookmarks (saved positions) that were saved with a different
// number of lanes. It collects the unfinished work of each old lane, and divides it among the new lanes.
func (s *Stream) changeLanes(ctx context.Context, o *order, c *check) error {
	st := c.start // the loaded state
	// Each change of the number of lanes starts a new deal (division of the files). st.Deals is the index of the
	// current deal, and st.Deal returns the index of the oldest deal that a bookmark was saved in.
	oldLanes := o.EarlierLanes[st.Deal(st.Deals)]
	marks := st.ByLane(oldLanes)
	estimateJump := s.jumpEstimator(ctx, o, marks)
	isApproximate := st.CanChange() != nil // some bookmarks are missing or out of date
	old := make([]jump, len(marks))
	for lane, laneMarks := range marks {
		if len(laneMarks) > 0 {
			old[lane] = o.jumpFrom(len(marks), laneMarks)
			continue
		}
		if st.Coverage.Exact { // no bookmark is missing, so the lane has delivered nothing, and all its work remains
			continue
		}
		isApproximate = true
		j, err := estimateJump(lane, 0)
		if err != nil {
			return err
		}
		if j != nil {
			old[lane] = *j
		}
	}
	jumps := make([]*jump, o.Lanes)
	for lane := st.FirstLane; lane < st.EndLane; lane++ {
		jumps[lane] = new(o.redeal(old, lane))
	}
	if s.applyJumps(o, c, jumps) {
		s.warnOfChange(st, jumps, change{isApproximate: isApproximate})
	}
	return nil
}
