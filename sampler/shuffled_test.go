package sampler

import (
	"math"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// The statistical tests use fixed seeds and allow five standard deviations. A truly random order fails a check with a
// probability of about one in a million, and there are a few hundred checks. As a negative control, weakShuffle must
// fail them.

// chiSquareZScore computes the chi-square statistic of counts against a uniform distribution, and converts it to a
// z-score with the normal approximation of Wilson and Hilferty (1931).
func chiSquareZScore(counts []int, degreesOfFreedom int) float64 {
	total := 0
	for _, c := range counts {
		total += c
	}
	want, chi := float64(total)/float64(len(counts)), 0.0
	for _, c := range counts {
		chi += (float64(c) - want) * (float64(c) - want) / want
	}
	variance := 2 / (9 * float64(degreesOfFreedom))
	return (math.Cbrt(chi/float64(degreesOfFreedom)) - 1 + variance) / math.Sqrt(variance)
}

const maxZScore = 5

// weakShuffle is Shuffled with too few Feistel rounds. It shows that the statistical tests can detect a poor shuffle.
type weakShuffle struct {
	shuffled
	pairs int
}

func (w weakShuffle) Epoch(seed uint64, epoch int) func(pos int) int {
	f := w.permutation(seed, epoch)
	f.pairs = w.pairs
	return f.at
}

func epochSamples(o Order, seed uint64, epoch int) []int {
	at, all := o.Epoch(seed, epoch), make([]int, o.Len())
	for pos := range all {
		all[pos] = at(pos)
	}
	return all
}

func checkBijection(t *testing.T, n int, seed uint64, epoch int) {
	t.Helper()
	seen := make([]bool, n)
	for pos, sample := range epochSamples(Shuffled(n), seed, epoch) {
		if sample < 0 || sample >= n || seen[sample] {
			t.Fatalf("n %d, seed %d, epoch %d: position %d has sample %d, which is out of range or was there before", n, seed, epoch, pos, sample)
		}
		seen[sample] = true
	}
}

func TestShuffledIsBijective(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	for n := range long.PickNightly(t, 5001, 1001) {
		checkBijection(t, n, uint64(n), n)
	}
	for _, n := range []int{65_535, 65_536, 65_537, 262_145, 1_048_577} { // the radices change at powers of two
		checkBijection(t, n, 1, 0)
	}
}

func FuzzShuffled(f *testing.F) {
	f.Add(uint32(0), uint64(0), 0)
	f.Add(uint32(1), uint64(math.MaxUint64), -1)
	f.Add(uint32(65_537), uint64(1), math.MaxInt)
	f.Fuzz(func(t *testing.T, n uint32, seed uint64, epoch int) { checkBijection(t, int(n%300_000), seed, epoch) })
}

// Huge permutations cannot be enumerated, so this test checks at random positions that the inverse maps each sample
// back to its position.
func TestShuffledIsBijectiveForHugeDatasets(t *testing.T) {
	for _, n := range []int{1e9, 1<<40 - 1, 1 << 40, 1<<40 + 1, 1<<62 + 1, math.MaxInt - 1, math.MaxInt} {
		f := shuffled(n).permutation(3, 4)
		if domain := float64(f.radix) * math.Exp2(float64(f.lowBits)); domain < float64(n) || domain > 1.01*float64(n) || math.Abs(math.Log2(float64(f.radix))-float64(f.lowBits)) > 1.01 {
			t.Errorf("n %d: radices %d and 2^%d", n, f.radix, f.lowBits)
		}
		for i := range 10_000 {
			pos := int(hash(uint64(i)) % uint64(n))
			if i < 10 {
				pos = n - 1 - i
			}
			sample := f.at(pos)
			if sample < 0 || sample >= n {
				t.Fatalf("n %d: position %d has sample %d, which is out of range", n, pos, sample)
			}
			if back := f.inverse(sample); back != pos {
				t.Fatalf("n %d: position %d has sample %d, whose position is %d", n, pos, sample, back)
			}
		}
	}
}

// differenceZScore tests whether the differences between samples a fixed lag apart are uniformly distributed modulo
// o.Len(). It returns the most extreme z-score over several lags.
func differenceZScore(o Order, seed uint64, epoch int) (worst float64) {
	const cells = 64
	all, n := epochSamples(o, seed, epoch), o.Len()
	for _, lag := range []int{1, 2, 3, 4, 16, 255, 256, 1024, 4096, 65_536} {
		if lag > n/2 {
			break
		}
		counts := make([]int, cells)
		for pos, sample := range all[lag:] {
			counts[(sample-all[pos]+n)%n*cells/n]++
		}
		if z := chiSquareZScore(counts, cells-1); math.Abs(z) > math.Abs(worst) {
			worst = z
		}
	}
	return worst
}

func TestShuffledHasNoSerialCorrelation(t *testing.T) {
	long.Test(t)
	for _, n := range []int{1_000, 4_096, 4_097, 10_007, 65_536, 65_537, 262_145, 1_048_577} {
		if testing.Short() && n > 10_007 {
			break
		}
		for seed := range uint64(1 + 65_536/n) {
			if z := differenceZScore(Shuffled(n), seed, 0); math.Abs(z) > maxZScore {
				t.Errorf("n %d, seed %d: differences of neighbours are %.1f deviations from chance", n, seed, z)
			}
		}
		if z := differenceZScore(weakShuffle{shuffled(n), 1}, 0, 0); math.Abs(z) < maxZScore {
			t.Errorf("n %d: a single pair of rounds passes the test", n)
		}
	}
}

// permutationZScore returns a z-score for the hypothesis that o, which has at most 5 samples, produces all
// permutations equally often. trialParams returns the seed and epoch for each trial.
func permutationZScore(o Order, trials int, trialParams func(i int) (seed uint64, epoch int)) float64 {
	count := map[[5]int]int{}
	for i := range trials {
		seed, epoch := trialParams(i)
		count[[5]int(append(epochSamples(o, seed, epoch), make([]int, 5-o.Len())...))]++
	}
	all := 1
	for k := range o.Len() {
		all *= k + 1
	}
	counts := make([]int, all) // 0 for permutations that never occurred
	i := 0
	for _, c := range count {
		counts[i] = c
		i++
	}
	return chiSquareZScore(counts, all-1)
}

func TestShuffledPermutationsAreEquallyLikely(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("slow")
	}
	epochs := func(i int) (uint64, int) { return 5, i }
	seeds := func(i int) (uint64, int) { return uint64(i), 5 }
	for n, trials := range map[int]int{2: 20_000, 3: 30_000, 4: 50_000, 5: 60_000} {
		for name, draw := range map[string]func(int) (uint64, int){"epochs": epochs, "seeds": seeds} {
			if z := permutationZScore(Shuffled(n), trials, draw); math.Abs(z) > maxZScore {
				t.Errorf("%d elements over %d %s: %.1f deviations from chance", n, trials, name, z)
			}
		}
	}
	if z := permutationZScore(weakShuffle{4, 3}, 50_000, epochs); z < maxZScore {
		t.Errorf("4 elements with 3 pairs of rounds pass the test: %.1f deviations", z)
	}
}

// positionZScore returns a z-score for the hypothesis that each sample appears at each position equally often. The
// n×n table of counts has fixed row and column sums, so it has (n-1)² degrees of freedom.
func positionZScore(o Order, trials int) float64 {
	n := o.Len()
	counts := make([]int, n*n)
	for epoch := range trials {
		for pos, sample := range epochSamples(o, 1, epoch) {
			counts[pos*n+sample]++
		}
	}
	return chiSquareZScore(counts, (n-1)*(n-1))
}

// firstPairZScore returns a z-score for the hypothesis that every pair of samples is equally likely to start an
// epoch.
func firstPairZScore(o Order, trials int) float64 {
	n := o.Len()
	counts := make([]int, n*(n-1))
	for epoch := range trials {
		at := o.Epoch(1, epoch)
		a, b := at(0), at(1)
		if b > a {
			b-- // b never equals a
		}
		counts[a*(n-1)+b]++
	}
	return chiSquareZScore(counts, len(counts)-1)
}

func TestShuffledPositionsAreUniform(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	for n := 2; n <= 40; n++ {
		if z := positionZScore(Shuffled(n), 2_000); math.Abs(z) > maxZScore {
			t.Errorf("n %d: elements at positions are %.1f deviations from chance", n, z)
		}
		if n > 2 {
			if z := firstPairZScore(Shuffled(n), 20*n*n); math.Abs(z) > maxZScore {
				t.Errorf("n %d: the first two elements are %.1f deviations from chance", n, z)
			}
		}
	}
	if z := positionZScore(weakShuffle{5, 1}, 2_000); z < maxZScore {
		t.Errorf("5 elements with one pair of rounds pass the test of places: %.1f deviations", z)
	}
	if z := firstPairZScore(weakShuffle{33, 2}, 20*33*33); z < maxZScore {
		t.Errorf("33 elements with 2 pairs of rounds pass the test of pairs: %.1f deviations", z)
	}
}

// adjacencyZScore counts how often adjacent positions contain consecutive samples, and returns the z-score of that
// count relative to a random permutation. The number of Feistel rounds was chosen to keep this score small.
func adjacencyZScore(o Order, epochs int) float64 {
	n := o.Len()
	same, want := 0, 0.0
	for epoch := range epochs {
		at := o.Epoch(1, epoch)
		for pos := 1; pos < n; pos += 2 {
			if at(pos)-at(pos-1) == 1 {
				same++
			}
			want += 1 / float64(n) // n-1 of the n(n-1) ordered pairs are consecutive
		}
	}
	return (float64(same) - want) / math.Sqrt(want)
}

func TestShuffledSeparatesConsecutiveSamples(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("slow")
	}
	for _, n := range []int{16, 64, 256, 1024, 4096, 65_536} {
		if z := adjacencyZScore(Shuffled(n), 1_000_000/n); math.Abs(z) > maxZScore {
			t.Errorf("n %d: the number of consecutive samples is %.1f deviations from chance", n, z)
		}
	}
	if z := adjacencyZScore(weakShuffle{64, 3}, 1_000_000/64); z < maxZScore {
		t.Errorf("64 elements with 3 pairs of rounds pass the test: %.1f deviations", z)
	}
}

// similarityZScore tests whether the two permutations returned by pair are independent. It returns the largest
// z-score of three statistics, accumulated over all trials:
//   - the number of positions with the same sample (mean 1, variance 1)
//   - the correlation between the permutations (mean 0, variance 1/(n-1))
//   - the chi-square statistic of their elementwise differences modulo n
func similarityZScore(trials, n int, pair func(trial int) (p, q []int)) (worst float64) {
	const cells = 32
	var same, correlation float64
	counts := make([]int, cells)
	for trial := range trials {
		p, q := pair(trial)
		mean := float64(n-1) / 2
		covariance, variance := 0.0, float64(n-1)*float64(n+1)/12
		for pos := range p {
			if p[pos] == q[pos] {
				same++
			}
			covariance += (float64(p[pos]) - mean) * (float64(q[pos]) - mean) / float64(n)
			counts[(p[pos]-q[pos]+n)%n*cells/n]++
		}
		correlation += covariance / variance
	}
	k := float64(trials)
	return max(math.Abs(same-k)/math.Sqrt(k), math.Abs(correlation)*math.Sqrt(float64(n-1)/k), chiSquareZScore(counts, cells-1))
}

func TestShufflesAreIndependentAcrossSeedsAndEpochs(t *testing.T) {
	const n = 1024
	trials := 300
	if testing.Short() {
		trials = 60
	}
	type where struct {
		n     int
		seed  uint64
		epoch int
	}
	for name, other := range map[string]func(w where) where{
		"the next epoch":                      func(w where) where { return where{w.n, w.seed, w.epoch + 1} },
		"the next seed":                       func(w where) where { return where{w.n, w.seed + 1, w.epoch} },
		"the next seed, the epoch before":     func(w where) where { return where{w.n, w.seed + 1, w.epoch - 1} },
		"a seed that differs in its high bit": func(w where) where { return where{w.n, w.seed ^ 1<<63, w.epoch} },
		"a seed 2^32 away":                    func(w where) where { return where{w.n, w.seed + 1<<32, w.epoch} },
		"seed and epoch exchanged":            func(w where) where { return where{w.n, uint64(w.epoch), int(w.seed)} },
	} {
		pair := func(o func(n int) Order) func(trial int) (p, q []int) {
			return func(trial int) (p, q []int) {
				w := where{n, uint64(trial), 1000 + trial*trial}
				v := other(w)
				return epochSamples(o(w.n), w.seed, w.epoch), epochSamples(o(v.n), v.seed, v.epoch)
			}
		}
		if d := similarityZScore(trials, n, pair(Shuffled)); d > maxZScore {
			t.Errorf("%s: %.1f deviations from chance", name, d)
		}
		// As a negative control, the test must detect the cases in which Torch produces identical permutations.
		if d := similarityZScore(3, n, pair(Torch)); d < maxZScore && name != "the next epoch" && name != "the next seed" {
			t.Errorf("%s: equal orders of Torch pass the test: %.1f deviations", name, d)
		}
	}
	// Permutations whose lengths differ by one must also be independent.
	if d := similarityZScore(trials, n, func(trial int) (p, q []int) {
		return epochSamples(Shuffled(n), uint64(trial), 0), epochSamples(Shuffled(n+1), uint64(trial), 0)[:n]
	}); d > maxZScore {
		t.Errorf("one sample more: %.1f deviations from chance", d)
	}
}

func TestFeistelRoundCountIsWithinBounds(t *testing.T) {
	for width := range 64 {
		p := numRoundPairs(width)
		if p > maxPairs {
			t.Errorf("%d bits need %d pairs of rounds, more than maxPairs, %d", width, p, maxPairs)
		}
		if p < 3 || width > 1 && (p-2)*width < 20 {
			t.Errorf("%d bits have %d pairs of rounds, which is too few", width, p)
		}
	}
}
