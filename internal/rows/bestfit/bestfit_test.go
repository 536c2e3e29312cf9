package bestfit

import (
	"math/rand/v2"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestBestFitMatchesBruteForceSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for range 500 {
		length := 1 + random.IntN(200)
		items := make([]int, length+1)
		for range random.IntN(30) {
			items[1+random.IntN(1+random.IntN(length))] += 1 + random.IntN(12)
		}
		rows, free := NewRows(length), []int{}
		for n := length; n > 0; n-- {
			for range items[n] {
				best := length
				for _, f := range free {
					if f >= n {
						best = min(best, f)
					}
				}
				row := rows.Add(n)
				if row == len(free) {
					free = append(free, length)
				}
				if free[row] != best {
					t.Fatalf("%d goes into a row with %d free, want %d", n, free[row], best)
				}
				free[row] -= n
			}
		}
		if got := Count(items); got != len(free) || rows.Len() != got {
			t.Fatalf("%v: Count is %d and Len %d, want %d", items, got, rows.Len(), len(free))
		}
	}
}
