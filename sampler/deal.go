package sampler

// rankPositions describes which positions (indices into an epoch's sampling order) one rank reads.
// They come in three parts: the rank's share of each full step, its share of the short last step,
// and at most one repeated position as padding.
//
// For example, with 9 samples, a global batch size of 4 and 2 ranks, rank 0 reads positions 0 2 and 4 6
// in the two full steps, and 8 in the short step. Rank 1 reads 1 3 and 5 7, and then 0 as padding.
type rankPositions struct {
	stepSize    int // number of positions in a full step, over all ranks
	stride      int // distance between the rank's positions within a step
	first       int // offset of the rank's first position within a full step
	batchSize   int // number of positions that the rank reads per full step
	inFullSteps int // number of positions that the rank reads in all full steps together
	shortStart  int // the rank's first position in the short step

	// The rank reads unpadded + padded positions in total. For rank 1 in the example, that is 4 + 1.
	unpadded int // number of positions in the full steps and the short step
	padded   int // number of positions added as padding: 0 or 1

	padding int // which position is repeated, if padded is 1
}

// rankPositions returns the positions of this rank.
func (d Distributed) rankPositions() rankPositions {
	n, stepSize, world := d.Order.Len(), d.stepSize(), d.world()
	short := n % stepSize // size of the short step, over all ranks

	own := rankPositions{stepSize: stepSize, batchSize: PerRank(stepSize, world, d.Rank)}
	var shortOffset, shortCount int // the rank's first offset in the short step, and its number of positions there
	contiguous := d.Contiguous()
	if contiguous {
		// With a streaming order, each rank reads a contiguous range of a step.
		own.stride = 1
		own.first = d.firstRow(stepSize, d.Rank)
		shortOffset = d.firstRow(short, d.Rank)
		shortCount = d.firstRow(short, d.Rank+1) - shortOffset
	} else {
		// The positions of a step are assigned to the ranks round-robin.
		own.stride = world
		own.first = d.Rank
		shortOffset = d.Rank
		shortCount = PerRank(short, world, d.Rank)
	}
	if d.Tail == Drop {
		shortCount = short / world // every rank keeps only as many positions as the rank with the fewest
	}
	own.inFullSteps = n / stepSize * own.batchSize
	own.shortStart = n - short + shortOffset
	own.unpadded = own.inFullSteps + shortCount

	// Pad up to the largest batch of any rank in the short step, but not beyond this rank's usual batch size.
	paddedCount := min(own.batchSize, ceilDiv(short, world))
	if d.Tail == Pad && shortCount < paddedCount {
		own.padded = 1
		own.padding = (own.shortStart + shortCount*own.stride) % n // wraps around to the start of the order
		if contiguous && own.unpadded > 0 {
			// Repeat the rank's own last position, to avoid downloading another rank's shard.
			own.padding = own.position(own.unpadded - 1)
		}
	}
	return own
}

// firstRow returns the start of a rank's contiguous range within a step of n positions.
// If the ranks' full batches are equal, the remainder of n is spread out: 4 ranks divide 6 positions as 2 1 2 1.
// Otherwise it goes to the first ranks, which also have the larger full batches: 2 2 1 1.
func (d Distributed) firstRow(n, rank int) int {
	world := d.world()
	if d.Global%world == 0 {
		return mulDivCeil(rank, n, world) // rank*n/world, rounded up
	}
	return n/world*rank + min(rank, n%world)
}

func (own *rankPositions) len() int { return own.unpadded + own.padded }

// position returns the rank's i-th position in the epoch.
func (own *rankPositions) position(i int) int {
	switch {
	case i < own.inFullSteps:
		step, row := i/own.batchSize, i%own.batchSize
		return step*own.stepSize + own.first + row*own.stride
	case i < own.unpadded:
		return own.shortStart + (i-own.inFullSteps)*own.stride
	}
	return own.padding
}

// positions fills dst with the rank's positions, starting at the i-th.
func (own *rankPositions) positions(dst []int, i int) {
	if reachesShortStep := len(dst) > own.inFullSteps-i; reachesShortStep {
		for k := range dst {
			dst[k] = own.position(i + k)
		}
		return
	}
	// All positions lie in full steps, so avoid a division for each one.
	step, row := i/own.batchSize, i%own.batchSize
	first := step*own.stepSize + own.first
	for k := range dst {
		dst[k] = first + row*own.stride
		row++
		if row == own.batchSize {
			first += own.stepSize
			row = 0
		}
	}
}
