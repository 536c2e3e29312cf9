package view

// Sizes lists the number of samples in each part of a set.
type Sizes struct {
	Shards []int
	Units  []int // a unit is the data that is downloaded at once: see shards.Table.Units
}

func oneShard(n int) Sizes { return Sizes{Shards: []int{n}, Units: []int{n}} }

// subsetSizes returns the shard sizes of an order-preserving subset of the rows. selectedBefore(i) must return the
// number of selected rows with an index below i. For example, selecting rows 2, 3 and 15 from shards of sizes [10, 10]
// yields [2, 1].
func (s Sizes) subsetSizes(selectedBefore func(row int) int) Sizes {
	countSelected := func(sizes []int) (counts []int) {
		bounds := prefixSums(sizes)
		for i := range sizes {
			counts = append(counts, selectedBefore(bounds[i+1])-selectedBefore(bounds[i]))
		}
		return counts
	}
	return Sizes{Shards: countSelected(s.Shards), Units: countSelected(s.Units)}
}
