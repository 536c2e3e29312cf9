// Package runs aligns two partitions of the same rows. A run is a range of consecutive rows in the first partition,
// and a unit is a range in the second.
package runs

// Join merges adjacent runs unless a unit ends exactly between them, and returns the sum of values for each merged
// run. values and rows hold the value and the row count of each run, and units holds the row count of each unit.
func Join(values, rows, units []int) (sums []int) {
	left := 0 // the number of rows remaining in the current unit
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
