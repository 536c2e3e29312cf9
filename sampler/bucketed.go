package sampler

import "math"

// Bucketed returns an order for samples of different lengths, such as texts. It
// puts samples of similar length into a batch, to be padded to the longest of
// them. lengths holds the length of each sample, as from shards.Table.Lengths.
// tokens is the maximum size of a batch, including padding, and each batch has as
// many samples as fit.
//
// [Distributed] assigns whole batches to the ranks. With this order, Distributed.Global
// counts the batches in a step, such as one for each rank. If a rank gets several in a step,
// batch.Step.Groups marks their boundaries.
//
// The samples are sorted into buckets by length. In each epoch, the samples of
// a bucket are shuffled and split into batches, and all batches are shuffled.
// The number of buckets is about the square root of the number of batches. More buckets would
// reduce padding, but also randomness. [Distributed.Waste] returns the fraction of padding.
//
// Samples with a negative length are left out. Bucketed fails if a sample is
// longer than tokens. The order uses 12 bytes of memory per sample.
func Bucketed(lengths []int, tokens int) (Order, error) {
	o, err := newGroupedOrder("bucketed", lengths, tokens)
	if err != nil {
		return nil, err
	}
	// Replace the initial buckets, which hold one length each, with wider ones. Each batch becomes a group.
	o.bucketEnds, o.groupStarts = splitIntoBuckets(o.samples, lengths, tokens)
	return o, nil
}

// splitIntoBuckets groups samples, which must be sorted longest first, into buckets of similar length, and splits each
// bucket into batches of at most maxTokens tokens. It returns the bucket and batch boundaries as indices into samples.
// The last element of batchStarts is len(samples).
func splitIntoBuckets(samples, lengths []int, maxTokens int) (bucketEnds, batchStarts []int) {
	perBucket := batchesPerBucket(lengths, maxTokens)
	n := len(samples)
	for next := 0; next < n; {
		// The bucket's first sample is its longest, and so determines its batch size.
		batchSize := maxTokens / max(1, lengths[samples[next]])
		// A bucket has perBucket batches. The last bucket takes whatever is left.
		bucketEnd := n
		remaining := n - next
		if batchSize <= remaining/perBucket { // batchSize*perBucket <= remaining, without overflow
			bucketEnd = next + batchSize*perBucket
		}
		for next < bucketEnd {
			batchStarts = append(batchStarts, next)
			next += min(batchSize, bucketEnd-next)
		}
		bucketEnds = append(bucketEnds, bucketEnd)
	}
	return bucketEnds, append(batchStarts, n)
}

// batchesPerBucket returns the number of batches to form from each bucket of similar-length samples: roughly the square
// root of the number of batches in an epoch. maxTokens is the token limit per batch.
func batchesPerBucket(lengths []int, maxTokens int) int {
	allTokens := 0.0
	for _, n := range lengths {
		allTokens += float64(max(0, n))
	}
	return max(1, int(math.Sqrt(allTokens/float64(maxTokens))))
}
