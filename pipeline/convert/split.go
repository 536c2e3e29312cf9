package convert

import (
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// split is a part of the rows: at(i) is its row i in the source.
type split struct {
	name string // of its directory, or "" if there is only one
	rows int
	at   func(i int) int
}

// splitRows shares n rows between splits. Each of the shares gets random rows, and train
// gets the others. All keep their order, or are shuffled.
func splitRows(n int, shares map[string]float64, shuffle bool, seed uint64) ([]split, error) {
	order, random := sampler.Sequential(n), sampler.Shuffled(n)
	if shuffle {
		order = random
	}
	if len(shares) == 0 {
		return []split{{"", n, order.Epoch(seed, 0)}}, nil
	}
	var splits []split
	var taken []int
	for _, name := range slices.Sorted(maps.Keys(shares)) {
		rows := make([]int, min(n-len(taken), int(math.Round(shares[name]*float64(n)))))
		for i := range rows {
			rows[i] = random.Epoch(seed, 0)(len(taken) + i)
		}
		taken = append(taken, rows...)
		if !shuffle {
			slices.Sort(rows)
		}
		splits = append(splits, split{name, len(rows), func(i int) int { return rows[i] }})
	}
	train, err := sampler.Exclude(order, taken)
	if err != nil {
		return nil, err
	}
	splits = append(splits, split{"train", train.Len(), train.Epoch(seed, 0)})
	for _, s := range splits {
		if s.rows == 0 {
			return nil, fault.Optionf("convert: invalid Options.Split: "+
				"split %q would be empty because the dataset has only %d rows; increase its fraction", s.name, n)
		}
	}
	return splits, nil
}
