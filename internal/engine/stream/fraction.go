package stream

import (
	"math/bits"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file takes a fraction of a bookmark.FileRange, which is a range of unread input rows in consecutive files. When
// a run resumes with a different number of lanes (parallel readers), each new lane gets such fractions of the old
// lanes' work. Adjacent fractions never overlap, and leave no gap.

// fraction is the subinterval [first/denominator, end/denominator) of the unit interval. For example, {2, 3, 3} is the
// last third.
type fraction struct{ first, end, denominator int }

// overlap returns the part of [start, start+size) that lies in [first, end), as a fraction of the former. For example,
// the part of [10, 20) that lies in [0, 14) runs from 0/10 to 4/10.
func overlap(start, size, first, end int) fraction {
	return fraction{first: max(0, first-start), end: min(size, end-start), denominator: size}
}

func (f fraction) isEmpty() bool { return f.first >= f.end }
func (f fraction) isWhole() bool { return f.end-f.first == f.denominator }

// scale maps f onto [0, n) and returns the resulting interval, rounding down. For example, the last third of [0, 9) is
// [6, 9).
func (f fraction) scale(n int) (first, end int) {
	return mulDiv(n, f.first, f.denominator), mulDiv(n, f.end, f.denominator)
}

// mulDiv returns a*b/d without overflow in the product. The result must fit in an int.
func mulDiv(a, b, d int) int {
	high, low := bits.Mul64(uint64(a), uint64(b))
	quotient, _ := bits.Div64(high, low, uint64(d))
	return int(quotient)
}

// sliceFileRange returns the file ranges that make up the fraction f of r. It is used to divide unread rows among
// several readers.
func (set *laneSet) sliceFileRange(r bookmark.FileRange, f fraction) (parts []bookmark.FileRange) {
	switch {
	case r.From.File >= r.EndFile: // r is empty
		return nil
	case f.isWhole():
		return []bookmark.FileRange{r}
	case r.SelectsRows(): // r lists individual rows in r.Windows, rather than whole files
		return sliceSelectedRows(r, f)
	}
	// Files are divided by their bytes. A partly read file has an unknown number left, so divide it on its own.
	if r.From.Row > 0 {
		parts = append(parts, sliceFile(r, r.From, f))
		r.From = bookmark.FileRow{File: r.From.File + 1}
	}
	// In the list of files that r refers to, file i covers the bytes from offsets[i] to offsets[i+1]-1.
	offsets := set.fileOffsets(r.Lanes, r.Lane, r.Pass)
	numFiles := len(offsets) - 1
	r.EndFile = min(r.EndFile, numFiles)
	if r.From.File >= r.EndFile {
		return parts
	}
	// Apply the fraction to the total bytes of the unread files, and take the part of each file that it overlaps.
	base := offsets[r.From.File]
	firstByte, endByte := f.scale(int(offsets[r.EndFile] - base))
	for file := r.From.File; file < r.EndFile; file++ {
		start, size := int(offsets[file]-base), int(offsets[file+1]-offsets[file])
		if inFile := overlap(start, size, firstByte, endByte); !inFile.isEmpty() {
			parts = appendFileRange(parts, sliceFile(r, bookmark.FileRow{File: file}, inFile))
		}
	}
	return parts
}

// appendFileRange appends a single-file range to ranges and returns the updated slice. It extends the last range
// instead, unless either one is restricted to a hash partition of its rows.
func appendFileRange(ranges []bookmark.FileRange, file bookmark.FileRange) []bookmark.FileRange {
	last := len(ranges) - 1
	followsUndividedFile := last >= 0 && ranges[last].Partition.IsAll()
	if followsUndividedFile && file.Partition.IsAll() {
		ranges[last].EndFile = file.EndFile
		return ranges
	}
	return append(ranges, file)
}

// sliceFile assigns the fraction f of one file in r to a reader and returns the resulting range. from identifies the
// file and its first unread row.
//
// Files cannot be split at arbitrary offsets, so each reader scans the whole file and keeps the rows whose hashes fall
// in an interval. If r already has such an interval, sliceFile subdivides it.
func sliceFile(r bookmark.FileRange, from bookmark.FileRow, f fraction) bookmark.FileRange {
	part := r
	part.From = from
	part.EndFile = from.File + 1
	width := bookmark.NumRowHashes - r.Partition.Below - r.Partition.Above
	first, end := f.scale(width)
	part.Partition = bookmark.RowPartition{Below: r.Partition.Below + first, Above: r.Partition.Above + width - end}
	return part
}

// sliceSelectedRows narrows r, a range that lists individual rows to read, to the fraction f of those rows. It is used
// to divide the rows among parallel readers. The result holds one range, or is nil if no rows remain.
func sliceSelectedRows(r bookmark.FileRange, f fraction) []bookmark.FileRange {
	var windows []bookmark.Selection
	for _, w := range r.Windows {
		first, end := f.scale(w.WholeRows.Size())
		w.WholeRows = w.WholeRows.Slice(first, end)
		w.Partial = slicePartialInputs(w.Partial, f)
		windows = bookmark.AppendSelection(windows, w)
	}
	if windows == nil {
		return nil
	}
	r.From = windows[0].Start()
	r.Windows = windows
	return []bookmark.FileRange{r}
}

// slicePartialInputs returns the fraction f of the undelivered documents listed in inputs, so that they can be divided
// among parallel readers. Each piece of a split document counts as one document.
func slicePartialInputs(inputs []bookmark.PartialInput, f fraction) (parts []bookmark.PartialInput) {
	total := 0
	for _, input := range inputs {
		total += input.Size()
	}
	first, end := f.scale(total)
	for _, input := range inputs {
		if part := input.Slice(first, end); part.Size() > 0 {
			parts = append(parts, part)
		}
		// Make the indexes relative to the next input.
		first -= input.Size()
		end -= input.Size()
	}
	return parts
}
