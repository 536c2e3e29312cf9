package sampler

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/grouplimit"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// groupedOrder implements Bucketed and Packed. Its positions map to groups of samples (batches or packed rows)
// instead of single samples. Distributed assigns the groups to ranks, and batch.Plan expands them.
//
// The samples are sorted by length and divided into buckets of interchangeable samples, whose lengths are similar for
// Bucketed and equal for Packed. A group is a fixed list of indices into the sorted samples, and each epoch shuffles
// the samples within their buckets. So every epoch has the same number of groups, and any group can be computed
// independently.
//
// For example, the sorted lengths 5 5 3 3 form two buckets, which end at 2 and 4. Packed into rows of
// 8 tokens, each group has one index from each bucket, such as {0, 2} and {1, 3}.
type groupedOrder struct {
	name    string
	digest  uint64  // hash of the sample lengths
	lengths []int32 // length of each sample
	tokens  int     // maximum number of tokens in a group
	packed  bool    // created by Packed, so each group is padded to that maximum

	samples     []int // all samples, longest first
	bucketEnds  []int // end of each bucket in samples
	indices     []int // indices into samples, group after group; nil for Bucketed, where they are 0, 1, 2, ...
	groupStarts []int // group g consists of indices[groupStarts[g]:groupStarts[g+1]]
}

// newGroupedOrder does the setup shared by Bucketed and Packed. It checks that no length exceeds the token limit, and
// sorts the samples into one bucket per length. The caller must then arrange them into batches or packed rows.
func newGroupedOrder(name string, lengths []int, tokens int) (*groupedOrder, error) {
	if tokens < 1 {
		return nil, fmt.Errorf("sampler: invalid token limit %d: must be at least 1", tokens)
	}
	o := &groupedOrder{tokens: tokens, lengths: make([]int32, len(lengths))}
	o.digest = hashValues(len(lengths), func(i int) uint64 { return uint64(lengths[i]) })
	o.name = fmt.Sprintf("%s/1(%d samples %016x, %d tokens)", name, len(lengths), o.digest, tokens)
	longest := 0
	for sample, n := range lengths {
		if n > tokens {
			return nil, fmt.Errorf("sampler: sample %d has length %d, which exceeds the limit of %d tokens; "+
				"raise the limit, or set the sample's length to -1 to skip it", sample, n, tokens)
		}
		o.lengths[sample] = int32(n)
		longest = max(longest, n)
	}
	o.samples, o.bucketEnds = sortByLength(lengths, longest)
	return o, nil
}

// sortByLength returns the sample indices sorted by decreasing length, and the end of each run of equal lengths. It
// omits samples with a negative length. It uses a counting sort, so no length may exceed longest.
func sortByLength(lengths []int, longest int) (samples, ends []int) {
	counts := make([]int, longest+1) // the number of samples of each length
	for _, length := range lengths {
		if length >= 0 {
			counts[length]++
		}
	}

	// Reserve a range of the result for each length. To save memory, store its start in place of the count.
	nextIndex := counts
	end := 0
	for length, count := range slices.Backward(counts) {
		nextIndex[length] = end
		end += count
		if count > 0 {
			ends = append(ends, end)
		}
	}

	// Fill the ranges in random order, to separate samples that are adjacent in the dataset.
	samples = make([]int, end)
	toSamples := newBulkLookup(Shuffled(len(lengths)), 0, 0)
	var sampleBuffer, chunkLengths [256]int
	for first := 0; first < len(lengths); first += len(sampleBuffer) {
		chunk := sampleBuffer[:min(len(sampleBuffer), len(lengths)-first)]
		for i := range chunk {
			chunk[i] = first + i
		}
		toSamples(chunk)
		for i, sample := range chunk { // a separate loop, so that the cache misses overlap
			chunkLengths[i] = lengths[sample]
		}
		for i, sample := range chunk {
			if length := chunkLengths[i]; length >= 0 {
				samples[nextIndex[length]] = sample
				nextIndex[length]++
			}
		}
	}
	return samples, ends
}

func (o *groupedOrder) Len() int       { return len(o.groupStarts) - 1 }
func (o *groupedOrder) String() string { return o.name }

// Epoch returns the group at each position.
func (o *groupedOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	random := ordering.NewGenerator("groups/1", o.digest, seed, uint64(epoch))
	return newPermutation(o.Len(), &random).at
}

// members returns a function that lists the samples in a group (a batch or a packed row) for the given epoch.
func (o *groupedOrder) members(seed uint64, epoch int) func(group int) []int {
	random := ordering.NewGenerator("groups/1 samples", o.digest, seed, uint64(epoch))
	keys := newSharedKeys(&random)
	return func(group int) []int {
		indices := o.groupIndices(group)
		for rest := indices; len(rest) > 0; {
			rest = rest[o.shuffleInBucket(&keys, rest):]
		}
		samples := indices
		for i, index := range indices { // a separate loop, so that the cache misses overlap
			samples[i] = o.samples[index]
		}
		return samples
	}
}

// groupIndices returns a new slice with the group's indices into o.samples.
func (o *groupedOrder) groupIndices(group int) []int {
	first, end := o.groupStarts[group], o.groupStarts[group+1]
	indices := make([]int, end-first)
	if o.indices != nil {
		copy(indices, o.indices[first:end])
		return indices
	}
	for i := range indices {
		indices[i] = first + i
	}
	return indices
}

// shuffleInBucket applies the epoch's permutation to the leading indices that are in the same bucket as indices[0], in
// place. It returns their number.
func (o *groupedOrder) shuffleInBucket(keys *sharedKeys, indices []int) (count int) {
	begin, end := o.bucketRange(indices[0])
	for ; count < len(indices) && begin <= indices[count] && indices[count] < end; count++ {
		indices[count] -= begin
	}
	shuffle := newFeistel(end - begin)
	shuffle.forwardAll(&keys.keys, keys.tweak(begin), indices[:count]) // the tweak gives each bucket its own permutation
	for i := range indices[:count] {
		indices[i] += begin
	}
	return count
}

// bucketRange returns the bounds [begin, end) of the length bucket that contains o.samples[index].
func (o *groupedOrder) bucketRange(index int) (begin, end int) {
	bucket, _ := slices.BinarySearch(o.bucketEnds, index+1) // the first bucket that ends after index
	if bucket > 0 {
		begin = o.bucketEnds[bucket-1]
	}
	return begin, o.bucketEnds[bucket]
}

// Limit returns the length limit that a pipeline must respect when it replaces a bad sample in a group.
func (o *groupedOrder) Limit() *grouplimit.Limit {
	return &grouplimit.Limit{
		Packed: o.packed,
		Size:   func(int) float64 { return float64(o.tokens) },
		Length: func(sample int) float64 { return float64(o.lengths[sample]) },
	}
}
