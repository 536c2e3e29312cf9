package sampler

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/bestfit"
	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
)

// Bucketed returns an order for samples of different lengths, such as texts. It
// puts samples of similar length into a batch, to be padded to the longest of
// them. Each batch has as many samples as fit within the limit of tokens, including
// padding. lengths holds the length of each sample; shards.Table.Lengths returns
// it.
//
// [Distributed] assigns whole batches to the ranks. Its Global is the number of
// batches in a step, such as one for each rank. If a rank gets several in a
// step, batch.Step.Groups marks their boundaries.
//
// The samples are sorted into buckets by length. In each epoch, the samples of
// a bucket are shuffled and split into batches, and all batches are shuffled.
// The number of buckets is about the square root of the number of batches. More buckets would
// reduce padding, but also randomness. [Distributed.Waste] returns the fraction of padding.
//
// Samples with a negative length are left out. Bucketed fails if a sample is
// longer than tokens. It takes 12 bytes for each sample.
func Bucketed(lengths []int, tokens int) (Order, error) {
	o, err := newGroups("bucketed", lengths, tokens)
	if err != nil {
		return nil, err
	}
	total := 0.0
	for _, n := range lengths {
		total += float64(max(0, n))
	}
	batchesPerBucket := max(1, int(math.Sqrt(total/float64(tokens))))

	// o.classEnds marks the ranges of o.samples that are shuffled separately. Rebuild it with one range per bucket.
	o.classEnds = nil
	// Cut the samples, which newGroups sorted longest first, into buckets. A bucket's first sample sets its batch size.
	n := len(o.samples)
	for next := 0; next < n; {
		batchSize := tokens / max(1, lengths[o.samples[next]])
		bucketEnd := n
		if fillsBucket := batchSize <= (n-next)/batchesPerBucket; fillsBucket {
			bucketEnd = next + batchSize*batchesPerBucket
		}
		for next < bucketEnd { // cut the bucket into batches
			o.groupStarts = append(o.groupStarts, next)
			next += min(batchSize, bucketEnd-next)
		}
		o.classEnds = append(o.classEnds, bucketEnd)
	}
	o.groupStarts = append(o.groupStarts, len(o.samples))
	return o, nil
}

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
// truncate them when you copy them into the row. Packed takes 20 bytes for each
// sample.
func Packed(lengths []int, tokens int) (Order, error) {
	o, err := newGroups("packed", lengths, tokens)
	if err != nil {
		return nil, err
	}
	o.rowLength = tokens
	o.pack(lengths)
	return o, nil
}

// groups implements Bucketed and Packed. Its positions map to groups of samples (batches or packed rows)
// instead of single samples. Distributed assigns the groups to ranks, and batch.Plan expands them.
//
// The samples are sorted by length and divided into classes of interchangeable samples: a bucket for
// Bucketed, and all samples of one length for Packed. A group is a fixed list of indices into the sorted
// samples, and each epoch shuffles the samples within their classes. So every epoch has the same number of
// groups, and any group can be computed independently.
//
// For example, the sorted lengths 5 5 3 3 form two classes, which end at 2 and 4. Packed into rows of
// 8 tokens, each group has one index from each class, such as {0, 2} and {1, 3}.
type groups struct {
	name        string
	digest      uint64 // hash of the sample lengths
	rowLength   int    // length of a packed row; 0 for Bucketed
	samples     []int  // all samples, longest first
	classEnds   []int  // end of each class in samples
	indices     []int  // indices into samples, group after group; nil for Bucketed, where they are 0, 1, 2, ...
	groupStarts []int  // group g consists of indices[groupStarts[g]:groupStarts[g+1]]

	tokens  int     // maximum number of tokens in a group
	lengths []int32 // length of each sample
}

// packed reports whether the order was created by Packed.
func (o *groups) packed() bool { return o.rowLength > 0 }

// Limit returns the length limit that a pipeline must respect when it replaces a bad sample in a group.
func (o *groups) Limit() *grouplimit.Limit {
	return &grouplimit.Limit{
		Packed: o.packed(),
		Size:   func(int) float64 { return float64(o.tokens) },
		Length: func(sample int) float64 { return float64(o.lengths[sample]) },
	}
}

// newGroups sorts the samples by length, and creates one class per length. The caller forms the groups.
func newGroups(name string, lengths []int, tokens int) (*groups, error) {
	o := &groups{digest: digest(len(lengths), func(i int) uint64 { return uint64(lengths[i]) })}
	o.name = fmt.Sprintf("%s/1(%d samples %016x, %d tokens)", name, len(lengths), o.digest, tokens)
	if tokens < 1 {
		return nil, fmt.Errorf("sampler: invalid token limit %d: must be at least 1", tokens)
	}
	o.tokens = tokens
	o.lengths = make([]int32, len(lengths))
	longest := 0
	for sample, n := range lengths {
		if n > tokens {
			return nil, fmt.Errorf("sampler: sample %d has length %d, which exceeds the limit of %d tokens; "+
				"raise the limit, or set the sample's length to -1 to skip it", sample, n, tokens)
		}
		o.lengths[sample] = int32(n)
		longest = max(longest, n)
	}
	o.sortByLength(lengths, longest)
	return o, nil
}

// sortByLength sets o.samples and o.classEnds with a counting sort, longest first. It omits negative lengths.
func (o *groups) sortByLength(lengths []int, longest int) {
	// next[longest-n] is the index in o.samples for the next sample of length n. It starts at the number of longer
	// samples, so store each count one entry later, and take running totals.
	// For example, the lengths 2 2 1 give the counts [0 2 1 0], and then next = [0 2 3 3].
	next := make([]int, longest+2)
	for _, n := range lengths {
		if n >= 0 {
			next[longest-n+1]++
		}
	}
	for i := range next[1:] {
		next[i+1] += next[i]
	}
	o.samples = make([]int, next[longest+1])
	at := Shuffled(len(lengths)).Epoch(0, 0) // break ties randomly, to separate samples that are adjacent in the dataset
	for pos := range lengths {
		sample := at(pos)
		if n := lengths[sample]; n >= 0 {
			o.samples[next[longest-n]] = sample
			next[longest-n]++
		}
	}
	if len(o.samples) > 0 {
		// Each entry now marks the end of one length's samples. An unused length repeats the previous end, so drop it.
		o.classEnds = slices.Compact(next[:longest+1])
	}
}

// pack assigns the samples to rows by best-fit decreasing, and sets o.groupStarts and o.indices.
func (o *groups) pack(lengths []int) {
	rowOf := make([]int, len(o.samples))
	rows := bestfit.NewRows(o.rowLength)
	index := 0
	for _, end := range o.classEnds {
		length := max(1, lengths[o.samples[index]]) // the same for the whole class
		for ; index < end; index++ {
			rowOf[index] = rows.Add(length) // Add chooses a row and returns its index
		}
	}

	// Sort the indices by row, with a counting sort.
	next := make([]int, rows.Len())
	o.groupStarts = make([]int, len(next)+1)
	for _, row := range rowOf {
		o.groupStarts[row+1]++
	}
	for row := range next {
		o.groupStarts[row+1] += o.groupStarts[row]
		next[row] = o.groupStarts[row] // the index for the row's next sample
	}
	o.indices = make([]int, len(rowOf))
	for index, row := range rowOf {
		o.indices[next[row]] = index
		next[row]++
	}
}

func (o *groups) Len() int       { return len(o.groupStarts) - 1 }
func (o *groups) String() string { return o.name }

// Epoch returns the group at each position.
func (o *groups) Epoch(seed uint64, epoch int) func(pos int) int {
	random := newGenerator("groups/1", o.digest, seed, uint64(epoch))
	return newPermutation(o.Len(), &random).at
}

// members returns a function that lists the samples of a group in the given epoch.
func (o *groups) members(seed uint64, epoch int) func(group int) []int {
	random := newGenerator("groups/1 samples", o.digest, seed, uint64(epoch))
	keys := newRowKeys(&random)
	return func(group int) []int {
		samples := make([]int, o.groupStarts[group+1]-o.groupStarts[group])
		var begin, end int  // range of the current class in o.samples; empty at first
		var shuffle network // a keyed permutation of the current class
		for i := range samples {
			index := o.groupStarts[group] + i
			if o.indices != nil {
				index = o.indices[index]
			}
			if index < begin || index >= end { // switch to the class that contains index
				class, _ := slices.BinarySearch(o.classEnds, index+1) // the first class that ends after index
				begin, end = 0, o.classEnds[class]
				if class > 0 {
					begin = o.classEnds[class-1]
				}
				shuffle = newNetwork(end - begin)
			}
			classTweak := keys.tweak(begin) // gives each class a different permutation
			shuffledIndex := begin + shuffle.forward(&keys.keys, classTweak, index-begin)
			samples[i] = o.samples[shuffledIndex]
		}
		return samples
	}
}

// grouped returns whether the order has groups.
func (d Distributed) grouped() bool {
	_, ok := d.Order.(*groups)
	return ok
}

// steps returns the steps of this rank. If Global is 0, a step has one sample or
// group for each rank.
func (d Distributed) steps(epoch, skip int) iter.Seq[batch.Step] {
	d.Global = d.stepSize()
	return d.Batches().Epoch(epoch, skip)
}

// Waste returns the fraction of tokens, from 0 to 1, that are padding in this rank's batches of an epoch.
// It assumes that Packed rows are padded to their full length, and that with any other order,
// samples are padded to the longest one in their batch. lengths
// holds the length of each sample. Waste panics if Global is 0.
func (d Distributed) Waste(epoch int, lengths []int) float64 {
	used, size := 0, 0
	for step := range d.Batches().Epoch(epoch, 0) {
		for _, sample := range step.Samples[:step.Rows()] {
			used += lengths[sample]
		}
		bounds := step.Groups
		if bounds == nil {
			bounds = []int{0, len(step.Samples)}
		}
		if o, ok := d.Order.(*groups); ok && o.packed() {
			size += o.rowLength * (len(bounds) - 1)
			continue
		}
		for g, end := range bounds[1:] {
			longest := 0
			for _, sample := range step.Samples[bounds[g]:end] {
				longest = max(longest, lengths[sample])
			}
			size += longest * (end - bounds[g])
		}
	}
	return 1 - float64(used)/float64(max(1, size))
}
