package ordering

import (
	"fmt"
	"math"
)

const (
	// MaxWeights limits the sum of the weights in a mixture, so that a weight can be multiplied by a number of rows.
	MaxWeights = min(1<<37, math.MaxInt)
	// MaxRoundWeights is the largest sum of weights for which an epoch is divided into rounds. The time and memory
	// that a round takes grow with the sum.
	MaxRoundWeights = 1 << 16
)

// MaxAbsPos limits absolute positions (epoch*length + position), so that arithmetic on them cannot overflow an int. It
// is 2^61 on 64-bit systems.
const MaxAbsPos = math.MaxInt/4 + 1

// A Mix decides which component (dataset) of a mixture each position reads. It knows only the weights, and not the
// samples. Its epochs consist of rounds, each of which contains every component in exact proportion to its weight (see
// mix_rounds.go). If the weights are too large for that, a MixingTree interleaves the components.
type Mix struct {
	components  []*component
	totalWeight int
	length      int // number of samples in an epoch
	roundLen    int // number of samples in a full round: a multiple of totalWeight
}

// A component is a dataset that has a positive weight in a Mix.
type component struct {
	weight      int
	perRound    int // samples drawn from the dataset in each full round
	inLastRound int // samples drawn in the epoch's final, incomplete round
}

// NewMix returns a Mix with the given number of samples in an epoch, and one component for each weight. The weights
// must be positive.
func NewMix(length int, weights []int) (*Mix, error) {
	o := &Mix{length: length}
	for _, weight := range weights {
		o.components = append(o.components, &component{weight: weight})
	}
	return o, o.divideIntoRounds()
}

// Tree builds the binary tree that interleaves the components in each of the given number of slots.
func (o *Mix) Tree(slots int, seed uint64, rule StrideRule) MixingTree {
	weights := make([]int, len(o.components))
	for i, c := range o.components {
		weights[i] = c.weight
	}
	return NewMixingTree(weights, slots, rule, NewMixingTreeRand(o.length, seed))
}

// EpochLimit returns an exclusive upper bound on epoch numbers, which keeps epoch*length + position from overflowing.
func (o *Mix) EpochLimit() int { return MaxAbsPos / o.length }

// StageStart returns the absolute position of a stage that starts at the given epoch and position. A position past the
// end of the epoch is treated as the start of the next epoch.
func (o *Mix) StageStart(epoch, position int) int { return epoch*o.length + min(position, o.length) }

// StageEnd returns the absolute position of a stage that ends at the given epoch and position. It returns an error if
// either is out of range, or if the stage would end before the absolute position start.
func (o *Mix) StageEnd(start, epoch, position int) (int, error) {
	end := epoch*o.length + position
	validEpoch := epoch >= 0 && epoch < o.EpochLimit()
	validPosition := position >= 0 && position <= o.length
	if !validEpoch || !validPosition || end < start {
		return 0, fmt.Errorf("sampler: a mixture stage cannot start at position %d of epoch %d: "+
			"the position must be 0 to %d, the epoch must be 0 to %d, and a stage must not start before the previous one",
			position, epoch, o.length, o.EpochLimit()-1)
	}
	return end, nil
}
