package sampler

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/bestfit"
)

// Packed returns an order for samples of different lengths, such as texts. It
// packs them into rows of the given number of tokens, which contain whole samples and
// little padding at the end. lengths holds the length of each sample;
// shards.Table.Lengths returns it.
//
// [Distributed] assigns whole rows to the ranks. Its Global is the number of rows
// in a step. Row r of a step has the samples from Groups[r] to Groups[r+1]-1;
// see batch.Step.
//
// Packing uses best-fit decreasing: starting with the longest, each sample goes into the fullest row
// that has space for it. In each epoch, the rows are shuffled, and samples of equal length
// swap places. [Distributed.Waste] returns the fraction of padding.
//
// Samples with a negative length are left out. Packed fails if a sample is
// longer than a row. To truncate such samples, pass their truncated length, and
// truncate them when you copy them into the row. The order uses 20 bytes of
// memory per sample.
func Packed(lengths []int, tokens int) (Order, error) {
	o, err := newGroupedOrder("packed", lengths, tokens)
	if err != nil {
		return nil, err
	}
	o.packed = true
	rowOf, rows := o.assignRows(lengths)
	o.indices, o.groupStarts = groupByRow(rowOf, rows)
	return o, nil
}

// assignRows packs the samples into rows of o.tokens tokens, using best-fit decreasing. It returns the row assigned to
// each element of o.samples, and the number of rows. All samples within a length bucket must be equally long.
func (o *groupedOrder) assignRows(lengths []int) (rowOf []int, rows int) {
	rowOf = make([]int, len(o.samples))
	packer := bestfit.NewRows(o.tokens)
	begin := 0
	for _, end := range o.bucketEnds {
		length := max(1, lengths[o.samples[begin]]) // an empty sample counts as one token
		for index := begin; index < end; index++ {
			rowOf[index] = packer.Add(length) // Add chooses a row and returns its index
		}
		begin = end
	}
	return rowOf, packer.Len()
}

// groupByRow sorts the indices of rowOf by their row, with a counting sort. Row r then consists of
// indices[rowStarts[r]:rowStarts[r+1]]. For example, rowOf 0 1 1 0 gives the indices 0 3 1 2 and the starts 0 2 4.
func groupByRow(rowOf []int, rows int) (indices, rowStarts []int) {
	rowStarts = make([]int, rows+1)
	for _, row := range rowOf {
		rowStarts[row+1]++ // count the row's samples
	}
	for row := range rows {
		rowStarts[row+1] += rowStarts[row] // convert the counts to running totals
	}
	indices = make([]int, len(rowOf))
	nextFree := slices.Clone(rowStarts) // where each row's next index goes
	for index, row := range rowOf {
		indices[nextFree[row]] = index
		nextFree[row]++
	}
	return indices, rowStarts
}
