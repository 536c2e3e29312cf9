// Package match finds the rows of a batch again after a program has dropped, repeated or reordered them.
package match

// Rows returns the index in before of each sample in after, or -1. If before has a sample several
// times, its indices are used in order, and the last one for all further repeats.
func Rows(after, before []int) []int {
	rowsOf := make(map[int][]int, len(before))
	for row, sample := range before {
		rowsOf[sample] = append(rowsOf[sample], row)
	}
	rows := make([]int, len(after))
	for i, sample := range after {
		left := rowsOf[sample]
		if left == nil {
			rows[i] = -1
			continue
		}
		rows[i] = left[0]
		if len(left) > 1 {
			rowsOf[sample] = left[1:]
		}
	}
	return rows
}
