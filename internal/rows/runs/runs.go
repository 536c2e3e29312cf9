// Package runs compares two ways to divide the same rows into runs.
package runs

// Join adds up the values of neighbouring runs, unless a unit ends between them. rows has the
// length of each run, and units has the length of each unit.
func Join(values, rows, units []int) (sums []int) {
	left := 0 // the rows to the end of the unit
	for i, value := range values {
		if left == 0 {
			sums = append(sums, 0)
		}
		sums[len(sums)-1] += value
		for left -= rows[i]; left < 0 && len(units) > 0; units = units[1:] {
			left += units[0]
		}
	}
	return sums
}
