package ordering

import (
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
)

// This file decides which component (dataset) each position of a [Mix] reads.
//
// An epoch consists of full rounds, followed by one incomplete round. A full round contains each component in
// exact proportion to its weight, and all full rounds of an epoch visit the components in the same pattern.
//
// For example, with weights 3 and 1, a round has 4,096 positions: 3,072 for the first component and 1,024 for
// the second. An epoch of 10,000 samples has two full rounds, and an incomplete one of 1,808 positions.

// divideIntoRounds divides the epoch into rounds: blocks of samples that contain each dataset in exact proportion to
// its weight. It sets the round length, and each dataset's sample count in a full round and in the final partial one.
func (o *Mix) divideIntoRounds() error {
	if err := o.reduceWeights(); err != nil || !o.HasRounds() {
		return err
	}
	const minRound = 4096 // long enough that the pattern does not repeat soon
	samplesPerWeight := intmath.CeilDiv(minRound, o.totalWeight)
	o.roundLen = samplesPerWeight * o.totalWeight
	for _, c := range o.components {
		c.perRound = samplesPerWeight * c.weight
	}
	// The incomplete round gets the same number of samples from each component as the start of a full round would.
	// That pattern uses no randomness, because the numbers must be the same in every epoch.
	var noRandomness *rand.Rand
	for _, pick := range o.interleave(o.lastRoundLen(), samplesInFullRound, noRandomness) {
		o.components[pick.component].inLastRound++
	}
	return nil
}

// reduceWeights divides the weights by their greatest common divisor, and sets o.totalWeight.
func (o *Mix) reduceWeights() error {
	divisor := 0
	for _, c := range o.components {
		divisor = GCD(divisor, c.weight)
	}
	if divisor == 0 {
		return errors.New("sampler: at least one dataset in the mixture must have a positive weight")
	}
	for _, c := range o.components {
		c.weight /= divisor
		if c.weight > MaxWeights-o.totalWeight {
			return fmt.Errorf("sampler: the sum of the mixture weights exceeds %d; use smaller weights, such as 70 and 30", MaxWeights)
		}
		o.totalWeight += c.weight
	}
	return nil
}

// HasRounds reports whether the weights are small enough to divide an epoch into rounds.
func (o *Mix) HasRounds() bool { return o.totalWeight <= MaxRoundWeights }

func (o *Mix) fullRounds() int   { return o.length / o.roundLen }
func (o *Mix) lastRoundLen() int { return o.length % o.roundLen }

func samplesInFullRound(c *component) int { return c.perRound }
func samplesInLastRound(c *component) int { return c.inLastRound }

// SamplesPerEpoch returns the number of samples that the mixture draws from a component in each epoch.
func (o *Mix) SamplesPerEpoch(component int) int {
	c := o.components[component]
	return o.fullRounds()*c.perRound + c.inLastRound
}

// An EpochPattern records the order in which a mixture interleaves its datasets during one epoch. The order repeats in
// fixed-size blocks, called rounds.
type EpochPattern struct {
	*Mix
	fullRound []patternEntry // the pattern of every full round
	lastRound []patternEntry // the pattern of the incomplete round
}

// A patternEntry identifies one sample in a round, by its dataset and its index among that dataset's samples in the
// round.
type patternEntry struct{ component, item int32 }

// NewEpochPattern generates the random order in which the mixture interleaves its datasets during the given epoch.
func (o *Mix) NewEpochPattern(seed uint64, epoch int) *EpochPattern {
	pcg := NewGenerator("mixture/1", uint64(o.length), seed, uint64(epoch))
	random := rand.New(&pcg)
	e := &EpochPattern{Mix: o}
	if o.fullRounds() > 0 {
		e.fullRound = o.interleave(o.roundLen, samplesInFullRound, random)
	}
	e.lastRound = o.interleave(o.lastRoundLen(), samplesInLastRound, random)
	return e
}

// At returns the index of the dataset that the mixture reads at position pos, and the number of samples drawn from that
// dataset earlier in the epoch.
func (e *EpochPattern) At(pos int) (component, earlier int) {
	round, posInRound := pos/e.roundLen, pos%e.roundLen
	picked := e.forRound(round)[posInRound]
	inEarlierRounds := round * e.components[picked.component].perRound
	return int(picked.component), inEarlierRounds + int(picked.item)
}

// forRound returns the order in which the datasets are interleaved in the given round (block of samples) of the epoch.
func (e *EpochPattern) forRound(round int) []patternEntry {
	if round == e.fullRounds() {
		return e.lastRound
	}
	return e.fullRound
}
