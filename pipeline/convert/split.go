package convert

import (
	"maps"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// split is a subset of the rows, such as the test set.
type split struct {
	name      string          // the name of its directory, or "" if the data is not split
	rows      int             // the number of rows
	sourceRow func(i int) int // maps a row index in the split to its index in the source table
}

// splitRows randomly assigns n rows to the splits named in fractions, and puts the remaining rows in "train". If
// fractions is empty, it returns a single unnamed split. Rows keep their original order unless shuffle is set.
func splitRows(n int, fractions map[string]float64, shuffle bool, seed uint64) ([]split, error) {
	// An order is a permutation of the rows. Its Epoch method returns a function that maps a position to a row.
	randomOrder := sampler.Shuffled(n)   // decides which rows go to which split
	outputOrder := sampler.Sequential(n) // the order in which rows are written
	if shuffle {
		outputOrder = randomOrder
	}
	if len(fractions) == 0 {
		return []split{{name: "", rows: n, sourceRow: outputOrder.Epoch(seed, 0)}}, nil
	}
	var splits []split
	var taken []int // the rows assigned so far; each split takes the next rows of randomOrder
	for _, name := range slices.Sorted(maps.Keys(fractions)) {
		wanted := int(math.Round(fractions[name] * float64(n)))
		rows := make([]int, min(wanted, n-len(taken)))
		for i := range rows {
			rows[i] = randomOrder.Epoch(seed, 0)(len(taken) + i)
		}
		taken = append(taken, rows...)
		if !shuffle {
			slices.Sort(rows)
		}
		splits = append(splits, split{name: name, rows: len(rows), sourceRow: func(i int) int { return rows[i] }})
	}
	train, err := sampler.Exclude(outputOrder, taken)
	if err != nil {
		return nil, err
	}
	splits = append(splits, split{name: "train", rows: train.Len(), sourceRow: train.Epoch(seed, 0)})
	for _, s := range splits {
		if s.rows == 0 {
			return nil, fault.Optionf("convert: invalid Options.Split: "+
				"split %q would be empty because the dataset has only %d rows; adjust the split fractions", s.name, n)
		}
	}
	return splits, nil
}
