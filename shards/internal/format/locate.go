package format

import "sort"

// Locate returns the file that has a row of a part, and the number of the row there. It is for
// formats whose files were opened as one group: see Groups.All.
func (f *Format) Locate(p *Part, row int) (file string, rowThere int) {
	if p.FileOf == nil {
		return p.Name, row
	}
	file, rowThere = p.FileOf(row)
	if f.OneGroup { // each file is one sample
		return file, 0
	}
	return file, rowThere
}

// BadRows has the numbers of the rows that were left out of a file, in ascending order.
type BadRows []int

// InFile returns the number that a row has in the file. kept is its number among the other good rows.
func (b BadRows) InFile(kept int) int {
	// b[i]-i good rows come before bad row i.
	return kept + sort.Search(len(b), func(i int) bool { return b[i]-i > kept })
}
