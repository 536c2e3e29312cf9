package ordering

import "math/rand/v2"

// This file interleaves the components (datasets) of a [Mix] within one round, a stretch of a few thousand
// positions. At every position, each component must be within rounding of its exact share.
//
// That gives each sample a window of allowed positions. For a component with share 1/3, sample 0 must be at
// positions 0 to 2, sample 1 at positions 3 to 5, and so on. The end of the window is the sample's deadline.
// Always placing the sample with the earliest deadline satisfies all windows (Baruah et al., Proportionate
// Progress, 1996). To get a random pattern instead, each sample has a random target in its window. The earliest
// target goes first, unless that would make another sample miss its deadline.

// interleave returns the first n entries of a sequence that mixes count(c) samples from each dataset c. Every prefix of
// the sequence matches the datasets' weights, up to rounding. If random is nil, the order is not randomized.
func (o *Mix) interleave(n int, count func(c *component) int, random *rand.Rand) []patternEntry {
	roundLen := 0
	for _, c := range o.components {
		roundLen += count(c)
	}
	candidates := make([]candidate, len(o.components))
	for i, c := range o.components {
		candidates[i] = candidate{weight: c.weight, totalWeight: o.totalWeight, count: count(c), roundLen: roundLen}
		candidates[i].advanceTo(0, random)
	}
	slack := newSlackTable(candidates, roundLen) // the number of spare positions before each deadline

	picks := make([]patternEntry, n)
	for pos := range picks {
		chosen, component := chooseNext(candidates, slack, pos)
		picks[pos] = patternEntry{component: int32(component), item: int32(chosen.item)}
		slack.occupy(pos, chosen.deadline)
		chosen.advanceTo(chosen.item+1, random)
	}
	return picks
}

// A candidate is the next sample of one component that has yet to be placed.
type candidate struct {
	weight, totalWeight int // the component's share is weight/totalWeight
	count               int // number of the component's samples in the round
	roundLen            int

	item               int     // index of this sample among the component's samples in the round
	earliest, deadline int     // the sample must be placed in [earliest, deadline)
	target             float64 // preferred position
}

// allowedRange returns the range of positions [earliest, deadline) in which a dataset's i-th sample must be scheduled
// for the dataset to keep its share of the mixture.
func (c *candidate) allowedRange(i int) (earliest, deadline int) {
	earliest = i * c.totalWeight / c.weight
	deadline = ((i+1)*c.totalWeight + c.weight - 1) / c.weight // rounded up
	return earliest, min(deadline, c.roundLen)
}

// advanceTo moves c to its dataset's i-th sample. It computes the range of positions at which that sample may be
// scheduled, and picks a random target position in the range, or the end of the range if random is nil.
func (c *candidate) advanceTo(i int, random *rand.Rand) {
	c.item = i
	c.earliest, c.deadline = c.allowedRange(i)
	if i == c.count {
		c.earliest = c.roundLen // the component has no samples left, so it is never chosen again
	}
	c.target = float64(c.deadline)
	if random != nil {
		// The explicit conversion prevents a fused multiply-add, so that all processors get the same result.
		c.target = float64(c.earliest) + float64(random.Float64()*float64(c.deadline-c.earliest))
	}
}

// A slackTable holds, for each deadline d, the number of free positions before d that are not needed by samples
// due by d. For example, if 3 samples are due by position 4, entry 4 is 1: one less urgent sample fits before 4.
type slackTable []int32

// newSlackTable computes the initial slack for scheduling the candidates' samples into roundLen positions. The slack at
// deadline d is d minus the number of samples that must be scheduled before d.
func newSlackTable(candidates []candidate, roundLen int) slackTable {
	// First subtract 1 at each sample's deadline.
	slack := make(slackTable, roundLen+1)
	for i := range candidates {
		for item := range candidates[i].count {
			_, deadline := candidates[i].allowedRange(item)
			slack[deadline]--
		}
	}
	// Then take running totals, adding 1 for each position. Entry d becomes d minus the number of samples due by d.
	for d := 1; d <= roundLen; d++ {
		slack[d] += slack[d-1] + 1
	}
	return slack
}

// firstTightDeadline returns the first deadline after pos that has no slack, meaning that the samples due by then need
// every remaining position before it. The search stops at limit.
func (slack slackTable) firstTightDeadline(pos, limit int) int {
	d := pos + 1
	for d < limit && slack[d] > 0 {
		d++
	}
	return d
}

// occupy records that a sample with the given deadline was scheduled at pos, which leaves one fewer spare position for
// every earlier deadline.
func (slack slackTable) occupy(pos, deadline int) {
	for d := pos + 1; d < deadline; d++ {
		slack[d]--
	}
}

// chooseNext returns the candidate sample to schedule at pos, and its index. It picks the candidate with the earliest
// preferred position, but postpones any that would make a more urgent sample miss its deadline.
func chooseNext(candidates []candidate, slack slackTable, pos int) (*candidate, int) {
	for {
		best, index := earliestTarget(candidates, pos)
		tight := slack.firstTightDeadline(pos, best.deadline)
		if tight >= best.deadline { // all earlier deadlines have a position to spare
			return best, index
		}
		best.earliest = tight // more urgent samples need all positions before tight, so postpone best
	}
}

// earliestTarget returns the candidate with the earliest preferred position, and its index. It considers only
// candidates that may be scheduled at pos.
func earliestTarget(candidates []candidate, pos int) (best *candidate, index int) {
	for i := range candidates {
		c := &candidates[i]
		if c.earliest > pos {
			continue
		}
		if best == nil || c.target < best.target {
			best, index = c, i
		}
	}
	return best, index
}
