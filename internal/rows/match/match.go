// Package match maps the rows of a batch back to their original positions after a program has dropped, repeated or
// reordered them.
package match

// Rows returns, for each sample in after, its index in before, or -1 if it is not there. If a sample occurs several
// times in before, its indices are used in order, and the last index is reused for any further repeats.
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
