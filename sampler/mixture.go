package sampler

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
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

// mixture implements Mixture.
type mixture struct {
	components []*component
	mix        *ordering.Mix // decides which component each position reads
	length     int           // number of samples in an epoch
	name       string        // the result of String
}

// A component is a dataset that has a positive weight in a mixture.
type component struct {
	Dataset
	offset   int    // index of the dataset's first sample in the mixture
	sourceID uint64 // the dataset's Source.ID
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
	return o, o.setMix()
}

// setMix sets o.mix from the epoch length and the components' weights.
func (o *mixture) setMix() (err error) {
	weights := make([]int, len(o.components))
	for i, c := range o.components {
		weights[i] = c.Weight
	}
	o.mix, err = ordering.NewMix(o.length, weights)
	return err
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
	if !o.mix.HasRounds() {
		return o.epochWithoutRounds(mixtureSeed, epoch)
	}
	picks := o.mix.NewEpochPattern(mixtureSeed, epoch)
	// Each dataset is read as one infinite sequence, and continues where the mixture's earlier epochs left it.
	datasets := make([]struct {
		ordering.EpochChain
		readEarlier uint64
	}, len(o.components))
	for i, c := range o.components {
		datasets[i].EpochChain = ordering.EpochChain{Order: c.Order, Seed: c.seed(mixtureSeed)}
		datasets[i].readEarlier = uint64(epoch) * uint64(o.mix.SamplesPerEpoch(i))
	}
	return func(pos int) int {
		ordering.CheckPosition(pos, o.length)
		i, readInEpoch := picks.At(pos)
		dataset := &datasets[i]
		return o.components[i].toMixtureIndex(dataset.Sample(dataset.readEarlier + uint64(readInEpoch)))
	}
}

// epochWithoutRounds implements Epoch for a mixture whose weights are too large for rounds.
func (o *mixture) epochWithoutRounds(mixtureSeed uint64, epoch int) func(pos int) int {
	epoch = int(uint(epoch) % uint(max(1, ordering.MaxAbsPos/o.length))) // wrap around, so that epoch*length cannot overflow
	drawAt := ordering.NewSchedule(o.mix, 0, false, mixtureSeed).Epoch(epoch)
	datasets := make([]ordering.EpochChain, len(o.components))
	for i, c := range o.components {
		datasets[i] = ordering.EpochChain{Order: c.Order, Seed: c.seed(mixtureSeed)}
	}
	return func(pos int) int {
		ordering.CheckPosition(pos, o.length)
		d := drawAt(pos)
		return o.components[d.Component].toMixtureIndex(datasets[d.Component].Sample(uint64(d.Earlier)))
	}
}

// seed derives the seed for shuffling this dataset from the seed of the whole mixture.
func (c *component) seed(mixtureSeed uint64) uint64 {
	return ordering.SourceSeed(c.sourceID, mixtureSeed)
}

// toMixtureIndex converts a sample index within this dataset to an index into the mixture's concatenated datasets.
func (c *component) toMixtureIndex(sample int) int {
	if uint(sample) >= uint(c.Rows) {
		panic(fmt.Sprintf("sampler: dataset %d of the mixture: sample %d is out of range for %d rows; "+
			"Dataset.Order must only return indices below Dataset.Rows", c.sourceID, sample, c.Rows))
	}
	return c.offset + sample
}
