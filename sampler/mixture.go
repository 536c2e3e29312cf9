package sampler

import (
	"errors"
	"fmt"
	"math"
	"strings"
)

// Dataset is one of the inputs of a [Mixture].
type Dataset struct {
	// Rows is the number of rows of the dataset.
	Rows int
	// Weight is the share of the dataset, relative to the other weights. If it
	// is 0, the dataset is not read.
	Weight int
	// Order is the order of the dataset's samples, which count from 0. If it is
	// nil, it is Shuffled(Rows).
	Order Order
}

const (
	// maxWeights limits the sum of the weights in a mixture, so that a weight can be multiplied by a number of rows.
	maxWeights = min(1<<37, math.MaxInt)
	// maxRoundWeights is the largest sum of weights for which an epoch is divided into rounds. The time and memory
	// that a round takes grow with the sum.
	maxRoundWeights = 1 << 16
)

// Mixture returns an order that mixes datasets by weight: with the weights 7,
// 2 and 1, it draws 70%, 20% and 10% of the samples from them. Sample indices refer to the
// concatenation of the datasets, so those of the second dataset start at the Rows of the first.
//
// Every prefix of an epoch contains each dataset's exact share, rounded up or down.
// Within this constraint, the mix is random and changes in each epoch.
//
// The length of an epoch is the sum of the lengths of the orders whose weight is above 0. Depending on its
// weight, a dataset may be read several times in an epoch, or only in part. Each dataset keeps its position
// from one epoch to the next, and is reshuffled only after it has been read completely.
//
// If the orders are [Streaming], each row of the global batch is mixed independently, so
// that a rank keeps its shards. The shares are then accurate to a fraction of a batch.
//
// If the sum of the weights exceeds 65,536 after dividing by their greatest common divisor, the datasets
// alternate in a regular pattern that continues from one epoch to the next. A dataset thus gets its share of
// a run even if that is less than one sample per epoch. The shares are then accurate to a few samples.
//
// Mixture fails if a row count or weight is negative, if a dataset with a positive weight is empty,
// if all weights are 0, or if their sum exceeds 2^37 after dividing by their greatest common divisor.
// Starting an epoch takes about 0.5 ms, and more if that sum is above
// 4,096 or if there are many datasets.
func Mixture(datasets ...Dataset) (Order, error) { return MixtureN(0, datasets...) }

// MixtureN is like [Mixture], but an epoch has n samples. 0 selects the default length. It panics if n is negative.
func MixtureN(n int, datasets ...Dataset) (Order, error) {
	sources := make([]Source, len(datasets))
	for i, d := range datasets {
		sources[i] = Source{Dataset: d, ID: i}
	}
	return Staged(Stage{Length: n, Sources: sources})
}

// mixture implements Mixture. Its epochs consist of rounds, each of which contains every dataset in exact
// proportion to its weight (see mixture_rounds.go). If the weights are too large for that, a mixingTree
// interleaves the datasets.
type mixture struct {
	components  []*component
	totalWeight int
	length      int    // number of samples in an epoch
	roundLen    int    // number of samples in a full round: a multiple of totalWeight
	name        string // the result of String
}

// A component is a dataset that has a positive weight in a mixture. The mixture is sampled in fixed-size rounds.
type component struct {
	Dataset
	offset      int    // index of the dataset's first sample in the mixture
	sourceID    uint64 // the dataset's Source.ID
	perRound    int    // samples drawn from the dataset in each full round
	inLastRound int    // samples drawn in the epoch's final, incomplete round
}

// newMixture returns a mixture of the sources with the given epoch length, or the default length if that is 0.
func newMixture(length int, sources []Source) (*mixture, error) {
	o := &mixture{}
	var names []string
	offset := 0
	for i, s := range sources {
		d := s.Dataset
		if d.Order == nil && d.Rows >= 0 { // validate reports a negative count
			d.Order = Shuffled(d.Rows)
		}
		if err := d.validate(i); err != nil {
			return nil, err
		}
		if d.Weight > 0 {
			o.components = append(o.components, &component{Dataset: d, offset: offset, sourceID: uint64(s.ID)})
			o.length += d.Order.Len() // the default length
			names = append(names, fmt.Sprintf("%d×%v at %d", d.Weight, d.Order, offset))
		}
		offset += d.Rows
		if offset < 0 || o.length < 0 {
			return nil, errors.New("sampler: the total number of samples in the mixture overflows int")
		}
	}
	checkLength(length) // panics if it is negative
	if length > 0 {     // an explicit length replaces the default
		o.length = length
		names = append(names, fmt.Sprintf("%d samples", length))
	}
	o.name = fmt.Sprintf("mixture/1(%s)", strings.Join(names, ", "))
	return o, o.divideIntoRounds()
}

// validate returns an error if d cannot be used in a mixture. i is the dataset's index, for error messages.
func (d Dataset) validate(i int) error {
	if err := checkUngrouped(d.Order); err != nil { // rejects Bucketed and Packed orders
		return err
	}
	if d.Rows < 0 || d.Weight < 0 {
		return fmt.Errorf("sampler: dataset %d of the mixture has a negative row count or weight (%d rows, weight %d)",
			i, d.Rows, d.Weight)
	}
	if d.Weight > 0 && d.Order.Len() == 0 {
		return fmt.Errorf("sampler: dataset %d of the mixture has no samples; set its weight to 0", i)
	}
	return nil
}

func (o *mixture) Len() int       { return o.length }
func (o *mixture) String() string { return o.name }

func (o *mixture) Epoch(mixtureSeed uint64, epoch int) func(pos int) int {
	if !o.hasRounds() {
		return o.epochWithoutRounds(mixtureSeed, epoch)
	}
	picks := o.newEpochPattern(mixtureSeed, epoch)
	// Each dataset is read as one infinite sequence, and continues where the mixture's earlier epochs left it.
	datasets := make([]struct {
		epochChain
		readEarlier uint64
	}, len(o.components))
	for i, c := range o.components {
		datasets[i].epochChain = epochChain{order: c.Order, seed: c.seed(mixtureSeed)}
		datasets[i].readEarlier = uint64(epoch) * uint64(o.samplesPerEpoch(c))
	}
	return func(pos int) int {
		checkPosition(pos, o.length)
		i, readInEpoch := picks.at(pos)
		dataset := &datasets[i]
		return o.components[i].toMixtureIndex(dataset.sample(dataset.readEarlier + uint64(readInEpoch)))
	}
}

// epochWithoutRounds implements Epoch for a mixture whose weights are too large for rounds.
func (o *mixture) epochWithoutRounds(mixtureSeed uint64, epoch int) func(pos int) int {
	epoch = int(uint(epoch) % uint(max(1, maxAbsPos/o.length))) // wrap around, so that epoch*length cannot overflow
	drawAt := newSchedule(o, 0, false, mixtureSeed).epoch(epoch)
	datasets := make([]epochChain, len(o.components))
	for i, c := range o.components {
		datasets[i] = epochChain{order: c.Order, seed: c.seed(mixtureSeed)}
	}
	return func(pos int) int {
		checkPosition(pos, o.length)
		d := drawAt(pos)
		return o.components[d.component].toMixtureIndex(datasets[d.component].sample(uint64(d.earlier)))
	}
}

// seed derives the seed for shuffling this dataset from the seed of the whole mixture.
func (c *component) seed(mixtureSeed uint64) uint64 { return sourceSeed(c.sourceID, mixtureSeed) }

// sourceSeed derives an independent seed for the source with the given ID.
func sourceSeed(id, mixtureSeed uint64) uint64 {
	own := newGenerator("mixture/1 part", id, mixtureSeed, 0)
	return own.Uint64()
}

// toMixtureIndex converts a sample index within this dataset to an index into the mixture's concatenated datasets.
func (c *component) toMixtureIndex(sample int) int {
	if uint(sample) >= uint(c.Rows) {
		panic(fmt.Sprintf("sampler: dataset %d of the mixture: sample %d is out of range for %d rows; "+
			"Dataset.Order must only return indices below Dataset.Rows", c.sourceID, sample, c.Rows))
	}
	return c.offset + sample
}
