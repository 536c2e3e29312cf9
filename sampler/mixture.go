package sampler

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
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

// maxWeights limits the sum of the weights in a mixture, and with it the time
// and memory that an epoch takes.
const maxWeights = 1 << 16

// Mixture returns an order that mixes datasets by weight: with the weights 7,
// 2 and 1, it draws 70%, 20% and 10% of the samples from them. Sample indices refer to the
// concatenation of the datasets, so those of the second dataset start at the Rows of the first.
//
// Every prefix of an epoch contains each dataset's exact share, rounded up or down.
// Within this constraint, the mix is random and changes in each epoch.
//
// The length of an epoch is the sum of the lengths of the datasets' orders. Depending on its weight,
// a dataset may be read several times in an epoch, or only in part. Each dataset keeps its position
// from one epoch to the next, and is reshuffled only after it has been read completely.
//
// If the orders are [Streaming], each row of the global batch is mixed independently, so
// that a rank keeps its shards. The shares are then accurate to a fraction of a batch.
//
// Mixture fails if a row count or weight is negative, if a dataset with a positive weight is empty,
// if all weights are 0, or if their sum exceeds 65,536 after dividing by their greatest common divisor.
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

// newMixture returns a mixture of the sources with n samples per epoch, or the default length if n is 0.
func newMixture(n int, sources []Source) (*mixture, error) {
	o := &mixture{}
	var names []string
	offset := 0
	for i, s := range sources {
		d := s.Dataset
		if d.Order == nil && d.Rows >= 0 {
			d.Order = Shuffled(d.Rows)
		}
		if err := checkUngrouped(d.Order); err != nil {
			return nil, err
		}
		switch {
		case d.Rows < 0 || d.Weight < 0:
			return nil, fmt.Errorf("sampler: dataset %d of the mixture has a negative row count or weight (%d rows, "+
				"weight %d)", i, d.Rows, d.Weight)
		case d.Weight > 0 && d.Order.Len() == 0:
			return nil, fmt.Errorf("sampler: dataset %d of the mixture has no samples; set its weight to 0", i)
		case d.Weight > 0:
			o.components = append(o.components, &component{Dataset: d, offset: offset, sourceID: uint64(s.ID)})
			o.n += d.Order.Len()
			names = append(names, fmt.Sprintf("%d×%v at %d", d.Weight, d.Order, offset))
		}
		offset += d.Rows
		if offset < 0 || o.n < 0 {
			return nil, errors.New("sampler: the total number of samples in the mixture overflows int")
		}
	}
	checkLength(n) // panics if n is negative
	if n > 0 {
		o.n = n
		names = append(names, fmt.Sprintf("%d samples", n))
	}
	o.name = fmt.Sprintf("mixture/1(%s)", strings.Join(names, ", "))
	return o, o.divideIntoRounds()
}

// divideIntoRounds reduces the weights to lowest terms, and divides the epoch into rounds: equally long stretches
// that contain each dataset in exact proportion to its weight.
func (o *mixture) divideIntoRounds() error {
	divisor := 0
	for _, c := range o.components {
		divisor = gcd(divisor, c.Weight)
	}
	if divisor == 0 {
		return errors.New("sampler: at least one dataset in the mixture must have a positive weight")
	}
	for _, c := range o.components {
		c.Weight /= divisor
		if c.Weight > maxWeights-o.sum {
			return fmt.Errorf("sampler: the sum of the mixture weights exceeds %d; use smaller weights, such as 70 and 30", maxWeights)
		}
		o.sum += c.Weight
	}
	const minRound = 4096 // long enough that the pattern does not repeat soon
	o.roundLen = ceilDiv(minRound, o.sum) * o.sum
	for _, c := range o.components {
		c.perRound = o.roundLen / o.sum * c.Weight
	}
	// The epoch ends with an incomplete round of o.n%o.roundLen positions. To count each dataset's samples in it,
	// lay out that many positions of a full round. Use no randomness, since the counts must be the same in every epoch.
	var noRandomness *rand.Rand
	lastRound := o.scheduleRound(o.n%o.roundLen, func(c *component) int { return c.perRound }, noRandomness)
	for _, pick := range lastRound {
		o.components[pick.component].inLastRound++
	}
	return nil
}

// mixture implements Mixture. An epoch consists of full rounds, which all visit the datasets in the
// same pattern, followed by one incomplete round.
//
// For example, with weights 3 and 1, a round has 4,096 positions: 3,072 for the first dataset and 1,024 for
// the second. An epoch of 10,000 samples has two full rounds, and an incomplete one of 1,808 positions.
type mixture struct {
	components []*component
	sum        int // sum of the weights
	n          int // number of samples in an epoch
	name       string
	roundLen   int // number of samples in a round: a multiple of sum
}

// component is a dataset of a mixture whose weight is above 0.
type component struct {
	Dataset
	offset      int    // index of the dataset's first sample in the mixture
	sourceID    uint64 // Source.ID
	perRound    int    // number of its samples in a round
	inLastRound int    // number of its samples in the last, incomplete round
}

// seed returns the seed of the dataset's own order.
func (c *component) seed(mixtureSeed uint64) uint64 { return sourceSeed(c.sourceID, mixtureSeed) }

// sourceSeed derives an independent seed for the source with the given ID.
func sourceSeed(id, mixtureSeed uint64) uint64 {
	own := newGenerator("mixture/1 part", id, mixtureSeed, 0)
	return own.Uint64()
}

// toMixtureIndex converts a sample index of the dataset to a sample index of the mixture.
func (c *component) toMixtureIndex(sample int) int {
	if uint(sample) >= uint(c.Rows) {
		panic(fmt.Sprintf("sampler: dataset %d of the mixture: sample %d is out of range for %d rows; "+
			"Dataset.Order must only return indices below Dataset.Rows", c.sourceID, sample, c.Rows))
	}
	return c.offset + sample
}

func (o *mixture) Len() int       { return o.n }
func (o *mixture) String() string { return o.name }

func (o *mixture) Epoch(seed uint64, epoch int) func(pos int) int {
	picks := o.picks(seed, epoch)
	readers := make([]reader, len(o.components))
	for i, c := range o.components {
		readers[i] = reader{order: c.Order, seed: c.seed(seed), first: uint64(epoch) * uint64(o.samplesPerEpoch(c))}
	}
	return func(pos int) int {
		checkPosition(pos, o.n)
		component, k := picks.at(pos)
		r := &readers[component]
		return o.components[component].toMixtureIndex(r.sample(r.first + uint64(k)))
	}
}

// samplesPerEpoch returns the number of a component's samples in each epoch.
func (o *mixture) samplesPerEpoch(c *component) int { return o.n/o.roundLen*c.perRound + c.inLastRound }

// epochPicks records which dataset each position of an epoch reads.
type epochPicks struct {
	*mixture
	whole []pick // the pattern of every full round
	rest  []pick // the pattern of the incomplete last round
}

// picks chooses the random patterns of an epoch's rounds.
func (o *mixture) picks(seed uint64, epoch int) *epochPicks {
	pcg := newGenerator("mixture/1", uint64(o.n), seed, uint64(epoch))
	random := rand.New(&pcg)
	e := &epochPicks{mixture: o}
	if o.n >= o.roundLen {
		e.whole = o.scheduleRound(o.roundLen, func(c *component) int { return c.perRound }, random)
	}
	e.rest = o.scheduleRound(o.n%o.roundLen, func(c *component) int { return c.inLastRound }, random)
	return e
}

// ofRound returns the picks of a round.
func (e *epochPicks) ofRound(round int) []pick {
	if round == e.n/e.roundLen {
		return e.rest
	}
	return e.whole
}

// at returns the component that a position reads, and the number k of its samples that come earlier in the epoch.
func (e *epochPicks) at(pos int) (component, k int) {
	round := pos / e.roundLen
	next := e.ofRound(round)[pos%e.roundLen]
	return int(next.component), round*e.components[next.component].perRound + int(next.item)
}

// reader reads a dataset epoch after epoch.
type reader struct {
	order  Order
	seed   uint64
	first  uint64                         // number of samples that were read in earlier epochs of the mixture
	recent [8]atomic.Pointer[cachedEpoch] // cache of the dataset's epochs, because positions may be read in any order
}

type cachedEpoch struct {
	epoch uint64
	at    func(pos int) int
}

// sample returns the dataset's k-th sample since the start of training.
func (r *reader) sample(k uint64) int {
	n := uint64(r.order.Len())
	epoch, pos := k/n, k%n
	entry := &r.recent[epoch%uint64(len(r.recent))]
	cached := entry.Load()
	if cached == nil || cached.epoch != epoch {
		cached = &cachedEpoch{epoch, r.order.Epoch(r.seed, int(epoch))}
		entry.Store(cached)
	}
	return cached.at(int(pos))
}

// A pick says that a position reads the item-th sample of a component, counted from the start of the round.
type pick struct{ component, item int32 }

// scheduleRound schedules the first n positions of a round in which each component c has count(c) samples.
//
// To keep a component with share w within rounding of its exact share, its j-th sample must be placed in the
// window [floor(j/w), ceil((j+1)/w)). For example, with share 1/3, sample 0 must be at positions 0 to 2, and
// sample 1 at positions 3 to 5. The end of the window is the sample's deadline.
//
// Each sample has a target position, and the earliest target goes first. If random is nil, the target is the
// deadline, which satisfies all windows (Baruah et al., Proportionate Progress, 1996). Otherwise it is a random
// point in the window, and a sample has to wait if placing it would make another miss its deadline.
//
// To detect that, slack[d] counts the free positions before d that are not needed by samples due by d.
// For example, if 3 samples are due by position 4, slack[4] is 1: only one less urgent sample fits before 4.
func (o *mixture) scheduleRound(n int, count func(c *component) int, random *rand.Rand) []pick {
	end := 0 // length of the round
	for _, c := range o.components {
		end += count(c)
	}
	// Compute slack in two passes. First, subtract 1 at each sample's deadline.
	pending := make([]pendingSample, len(o.components))
	slack := make([]int32, end+1)
	for i, c := range o.components {
		pending[i] = pendingSample{sum: o.sum, weight: c.Weight, count: count(c), end: end}
		for item := range pending[i].count {
			_, due := pending[i].allowedPositions(item)
			slack[due]--
		}
		pending[i].set(0, random)
	}
	// Then take running totals, adding 1 for each position. slack[d] becomes d minus the number of samples due by d.
	for d := 1; d <= end; d++ {
		slack[d] += slack[d-1] + 1
	}
	picks := make([]pick, n)
	for pos := range picks {
		sample, i := chooseNext(pending, slack, pos)
		picks[pos] = pick{int32(i), int32(sample.item)}
		// This position is no longer available to samples with earlier deadlines.
		for d := pos + 1; d < sample.due; d++ {
			slack[d]--
		}
		sample.set(sample.item+1, random)
	}
	return picks
}

// chooseNext returns the sample to place at pos: the eligible one with the earliest target.
// If a sample has to wait for more urgent ones, chooseNext raises its from field and chooses again.
func chooseNext(pending []pendingSample, slack []int32, pos int) (best *pendingSample, component int) {
	for {
		best = nil
		for i := range pending {
			sample := &pending[i]
			if sample.from > pos {
				continue
			}
			if best == nil || sample.target < best.target {
				best, component = sample, i
			}
		}
		// Placing best here uses up one position of slack for every earlier deadline. Find the first that has none.
		tightDeadline := pos + 1
		for tightDeadline < best.due && slack[tightDeadline] > 0 {
			tightDeadline++
		}
		if tightDeadline >= best.due { // all of them have slack
			return best, component
		}
		best.from = tightDeadline // more urgent samples need all positions before it
	}
}

// A pendingSample is the next sample of a component that scheduleRound has yet to place.
type pendingSample struct {
	sum, weight int     // the component's share is weight/sum
	count       int     // number of the component's samples in the round
	end         int     // length of the round
	item        int     // index of this sample among the component's samples in the round
	from, due   int     // the sample must be placed in [from, due)
	target      float64 // preferred position
}

// allowedPositions returns the window [from, due) in which the component's item-th sample must be placed.
func (sample *pendingSample) allowedPositions(item int) (from, due int) {
	from = item * sample.sum / sample.weight
	due = ((item+1)*sample.sum + sample.weight - 1) / sample.weight // rounded up
	return from, min(due, sample.end)
}

// set advances to the given item, and chooses its window and target.
func (sample *pendingSample) set(item int, random *rand.Rand) {
	sample.item = item
	sample.from, sample.due = sample.allowedPositions(item)
	if item == sample.count {
		sample.from = sample.end // the component has no samples left, so it is never eligible
	}
	sample.target = float64(sample.due)
	if random != nil {
		// The explicit conversion prevents a fused multiply-add, so that all processors get the same result.
		sample.target = float64(sample.from) + float64(random.Float64()*float64(sample.due-sample.from))
	}
}
