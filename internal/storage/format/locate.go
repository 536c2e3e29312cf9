package format

import "sort"

// Locate returns the name of the file that contains the given row of p, and the row's number within that file. Use it
// for formats whose files were opened as a single group: see Groups.All.
func (f *Format) Locate(p *Part, row int) (file string, rowInFile int) {
	if p.FileOf == nil {
		return p.Name, row
	}
	file, rowInFile = p.FileOf(row)
	if f.OneGroup { // each file is one sample
		return file, 0
	}
	return file, rowInFile
}

// BadRows lists the numbers of the rows that were skipped in a file, in ascending order.
type BadRows []int

// RowInFile converts kept, a row number that excludes the skipped rows, to the original row number in the file.
func (b BadRows) RowInFile(kept int) int {
	// b[i]-i good rows come before bad row i.
	return kept + sort.Search(len(b), func(i int) bool { return b[i]-i > kept })
}
