package sampler

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
)

// Dataset is a part of a [Mixture].
type Dataset struct {
	// Rows is the number of rows of the data set.
	Rows int
	// Weight is the share of the data set, relative to the other weights. If it
	// is 0, the data set is not read.
	Weight int
	// Order is the order of the data set's samples, which count from 0. If it is
	// nil, it is Shuffled(Rows).
	Order Order
}

// maxWeights limits the sum of the weights in a mixture, and with it the time
// and memory that an epoch takes.
const maxWeights = 1 << 16

// Mixture returns an order that mixes data sets by weight: with the weights 7,
// 2 and 1, it reads 70, 20 and 10 % from them. The data sets lie one after the
// other in a table: the samples of the second follow the Rows of the first.
//
// The first p samples of an epoch have p times the share of each data set,
// rounded up or down, for every p. Within this limit, the mix is random and
// changes in each epoch.
//
// An epoch has as many samples as the orders of all data sets together. It may
// read some of a data set several times, and others not at all. The next epoch
// goes on from there: a data set starts its next order after it was read to the
// end.
//
// If the orders are [Streaming], each slot of the global batch mixes by itself, so
// that a rank keeps its shards. The shares then hold to within a part of a batch.
//
// Mixture fails if a number is negative, if a data set with a weight is empty,
// or if the weights have a sum of 0 or, without their common divisor, above
// 65,536. Starting an epoch takes about 0.5 ms, and more if that sum is above
// 4,096 or if there are many data sets.
func Mixture(datasets ...Dataset) (Order, error) { return MixtureN(0, datasets...) }

// MixtureN is [Mixture] with n samples in an epoch, unless n is 0. It panics if n is negative.
func MixtureN(n int, datasets ...Dataset) (Order, error) {
	sources := make([]Source, len(datasets))
	for i, d := range datasets {
		sources[i] = Source{Dataset: d, ID: i}
	}
	return Staged(Stage{Length: n, Sources: sources})
}

// newMixture returns the mixture of some sources, with n samples in an epoch unless n is 0.
func newMixture(n int, sources []Source) (*mixture, error) {
	o := &mixture{}
	var names []string
	offset := 0
	for i, s := range sources {
		d := s.Dataset
		if d.Order == nil && d.Rows >= 0 {
			d.Order = Shuffled(d.Rows)
		}
		if err := checkSamples(d.Order); err != nil {
			return nil, err
		}
		switch {
		case d.Rows < 0 || d.Weight < 0:
			return nil, fmt.Errorf("sampler: dataset %d of the mixture has a negative row count or weight (%d rows, weight %d)", i, d.Rows, d.Weight)
		case d.Weight > 0 && d.Order.Len() == 0:
			return nil, fmt.Errorf("sampler: dataset %d of the mixture has no samples; set its weight to 0", i)
		case d.Weight > 0:
			o.components = append(o.components, &component{Dataset: d, offset: offset, index: uint64(s.ID)})
			o.n += d.Order.Len()
			names = append(names, fmt.Sprintf("%d×%v at %d", d.Weight, d.Order, offset))
		}
		if offset += d.Rows; offset < 0 || o.n < 0 {
			return nil, errors.New("sampler: the total number of samples in the mixture overflows int")
		}
	}
	if checkLength(n) > 0 {
		o.n, names = n, append(names, fmt.Sprintf("%d samples", n))
	}
	o.name = fmt.Sprintf("mixture/1(%s)", strings.Join(names, ", "))
	return o, o.divide()
}

// divide reduces the weights, and divides the epoch into rounds.
func (o *mixture) divide() error {
	divisor := 0
	for _, p := range o.components {
		divisor = gcd(divisor, p.Weight)
	}
	if divisor == 0 {
		return errors.New("sampler: at least one dataset in the mixture must have a positive weight")
	}
	for _, p := range o.components {
		if p.Weight /= divisor; p.Weight > maxWeights-o.sum {
			return fmt.Errorf("sampler: the sum of the mixture weights exceeds %d; use smaller weights, such as 70 and 30", maxWeights)
		}
		o.sum += p.Weight
	}
	o.round = (4096 + o.sum - 1) / o.sum * o.sum // long enough that the same mix doesn't come again soon
	for _, p := range o.components {
		p.round = o.round / o.sum * p.Weight
	}
	for _, pick := range o.deal(o.n%o.round, func(p *component) int { return p.round }, nil) {
		o.components[pick.component].rest++
	}
	return nil
}

// mixture is the order that Mixture returns. An epoch consists of equal rounds
// and the start of another one. A round reads the data sets exactly by weight.
type mixture struct {
	components []*component
	sum        int // of the weights
	n          int
	name       string
	round      int // number of samples in a round: a multiple of sum
}

// component is a data set of a mixture whose weight is above 0.
type component struct {
	Dataset
	offset int    // number of its first sample in the mixture
	index  uint64 // Source.ID
	round  int    // number of its samples in a round
	rest   int    // number of its samples in the last, incomplete round
}

// seed returns the seed of the data set's own order.
func (p *component) seed(ofMixture uint64) uint64 { return sourceSeed(p.index, ofMixture) }

func sourceSeed(id, ofMixture uint64) uint64 {
	own := newGenerator("mixture/1 part", id, ofMixture, 0)
	return own.Uint64()
}

// inMixture returns the number that a sample of the data set has in the mixture.
func (p *component) inMixture(sample int) int {
	if uint(sample) >= uint(p.Rows) {
		panic(fmt.Sprintf("sampler: dataset %d of the mixture: sample %d is out of range for %d rows; Dataset.Order must only return indices below Dataset.Rows", p.index, sample, p.Rows))
	}
	return p.offset + sample
}

func (o *mixture) Len() int       { return o.n }
func (o *mixture) String() string { return o.name }

func (o *mixture) Epoch(seed uint64, epoch int) func(pos int) int {
	picks := o.picks(seed, epoch)
	readers := make([]reader, len(o.components))
	for i, p := range o.components {
		readers[i] = reader{order: p.Order, seed: p.seed(seed), first: uint64(epoch) * uint64(o.inEpoch(p))}
	}
	return func(pos int) int {
		checkPosition(pos, o.n)
		component, k := picks.at(pos)
		r := &readers[component]
		return o.components[component].inMixture(r.sample(r.first + uint64(k)))
	}
}

// inEpoch returns the number of a component's samples in each epoch.
func (o *mixture) inEpoch(p *component) int { return o.n/o.round*p.round + p.rest }

// epochPicks is the picks of an epoch: those of each whole round, and of the rest.
type epochPicks struct {
	*mixture
	whole, rest []pick
}

func (o *mixture) picks(seed uint64, epoch int) *epochPicks {
	pcg := newGenerator("mixture/1", uint64(o.n), seed, uint64(epoch))
	random := rand.New(&pcg)
	e := &epochPicks{mixture: o}
	if o.n >= o.round {
		e.whole = o.deal(o.round, func(p *component) int { return p.round }, random)
	}
	e.rest = o.deal(o.n%o.round, func(p *component) int { return p.rest }, random)
	return e
}

// ofRound returns the picks of a round.
func (e *epochPicks) ofRound(round int) []pick {
	if round == e.n/e.round {
		return e.rest
	}
	return e.whole
}

// at returns the component that a position reads, and how many of its samples the epoch had before.
func (e *epochPicks) at(pos int) (component, k int) {
	round := pos / e.round
	next := e.ofRound(round)[pos%e.round]
	return int(next.component), round*e.components[next.component].round + int(next.item)
}

// reader reads a data set epoch after epoch.
type reader struct {
	order  Order
	seed   uint64
	first  uint64                         // number of samples that were read in earlier epochs of the mixture
	recent [8]atomic.Pointer[cachedEpoch] // epochs of the data set: positions may be read in any order
}

type cachedEpoch struct {
	epoch uint64
	at    func(pos int) int
}

// sample returns sample number k since the start of training.
func (r *reader) sample(k uint64) int {
	n := uint64(r.order.Len())
	recent := &r.recent[k/n%uint64(len(r.recent))]
	epoch := recent.Load()
	if epoch == nil || epoch.epoch != k/n {
		epoch = &cachedEpoch{k / n, r.order.Epoch(r.seed, int(k/n))}
		recent.Store(epoch)
	}
	return epoch.at(int(k % n))
}

// pick says what is read at a position: sample number item of a component, counted
// from the start of the round.
type pick struct{ component, item int32 }

// deal chooses n samples of a round that has count(p) samples of each component p.
// If random is nil, it takes the most urgent sample each time.
//
// At position t, a component with the share w must have had t·w samples, rounded up
// or down. So its sample j comes at j/w (rounded down) or later, and before
// (j+1)/w (rounded up). Such a schedule always exists (Baruah et al.,
// Proportionate Progress, 1996). To find one, it is enough to take the sample
// with the earliest deadline.
//
// A random schedule aims at a random position for each sample. But there must
// be room for all samples that are due by position d. So only room[d] others
// may come before d.
func (o *mixture) deal(n int, count func(p *component) int, random *rand.Rand) []pick {
	end := 0
	for _, p := range o.components {
		end += count(p)
	}
	pending, room := make([]pendingSample, len(o.components)), make([]int32, end+1)
	for i, p := range o.components {
		pending[i] = pendingSample{sum: o.sum, weight: p.Weight, count: count(p), end: end}
		for item := range pending[i].count {
			_, due := pending[i].allowedPositions(item)
			room[due]--
		}
		pending[i].set(0, random)
	}
	for d := 1; d <= end; d++ {
		room[d] += room[d-1] + 1
	}
	picks := make([]pick, n)
	for pos := range picks {
		t, i := next(pending, room, pos)
		picks[pos] = pick{int32(i), int32(t.item)}
		for d := pos + 1; d < t.due; d++ {
			room[d]--
		}
		t.set(t.item+1, random)
	}
	return picks
}

// next returns the sample for a position: of those that may come, the one that
// aims at the earliest.
func next(pending []pendingSample, room []int32, pos int) (best *pendingSample, component int) {
	for {
		best = nil
		for i := range pending {
			if t := &pending[i]; t.from <= pos && (best == nil || t.aim < best.aim) {
				best, component = t, i
			}
		}
		d := pos + 1
		for d < best.due && room[d] > 0 {
			d++
		}
		if d >= best.due {
			return best, component
		}
		best.from = d // until then, all positions are needed by others
	}
}

// pendingSample is the next sample of a component.
type pendingSample struct {
	sum, weight int
	count       int // number of the component's samples in the round
	end         int // of the round
	item        int
	from, due   int     // it comes at position from or later, and before due
	aim         float64 // its ideal position
}

func (t *pendingSample) allowedPositions(item int) (from, due int) {
	return item * t.sum / t.weight, min(((item+1)*t.sum+t.weight-1)/t.weight, t.end)
}

func (t *pendingSample) set(item int, random *rand.Rand) {
	t.item = item
	if t.from, t.due = t.allowedPositions(item); item == t.count {
		t.from = t.end // there is none
	}
	t.aim = float64(t.due)
	if random != nil {
		t.aim = float64(t.from) + float64(random.Float64()*float64(t.due-t.from)) // unfused, so that all processors agree
	}
}
