package parquet

import "testing"

// TestPrefetch checks that prefetch yields all values in order, and stops the underlying iterator if the caller
// breaks out of the loop.
func TestPrefetch(t *testing.T) {
	for _, most := range []int{0, 1, 5, 10, 11} {
		reading, got := false, 0
		values := func(yield func(int, error) bool) {
			reading = true
			defer func() { reading = false }()
			for i := range 10 {
				if !yield(i, nil) {
					return
				}
			}
		}
		for i, err := range prefetch(values) {
			if err != nil || i != got {
				t.Errorf("value %d is %d, %v", got, i, err)
			}
			if got++; got >= most {
				break
			}
		}
		if want := min(max(most, 1), 10); got != want || reading {
			t.Errorf("the loop got %d values, want %d; reading: %v", got, want, reading)
		}
	}
}
