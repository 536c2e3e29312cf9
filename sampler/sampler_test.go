package sampler_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

var tails = []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven}

// traceableOrder is an Order that returns sample 1000*(seed+epoch)+position, so that tests can tell where a sample
// came from.
type traceableOrder int

func (n traceableOrder) Len() int       { return int(n) }
func (n traceableOrder) String() string { return fmt.Sprintf("deck/1(%d)", int(n)) }
func (n traceableOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	return func(pos int) int {
		if pos < 0 || pos >= int(n) {
			panic(fmt.Sprintf("position %d of %d", pos, int(n)))
		}
		return 1000*(int(seed)+epoch) + pos
	}
}

// epochSamples returns all samples of an epoch, in order.
func epochSamples(o sampler.Order, seed uint64, epoch int) []int {
	at, all := o.Epoch(seed, epoch), make([]int, o.Len())
	for pos := range all {
		all[pos] = at(pos)
	}
	return all
}

// referencePartition is a slow reference implementation of Distributed. It splits samples into global batches, pads
// or truncates an incomplete batch, and assigns the samples to ranks round-robin. It returns each rank's samples, and
// how many of them are padding.
func referencePartition(samples []int, world, global int, tail sampler.Tail) (byRank [][]int, padded []int) {
	byRank, padded = make([][]int, world), make([]int, world)
	size := max(1, len(samples))
	if global > 0 {
		size = global
	}
	next := 0 // position of the next sample to use as padding
	for block := range slices.Chunk(samples, size) {
		own := len(block)
		block = slices.Clone(block)
		for len(block)%world != 0 && len(block) != global && tail == sampler.Pad {
			block = append(block, samples[next%len(samples)])
			next++
		}
		for len(block)%world != 0 && len(block) != global && tail == sampler.Drop {
			block = block[:len(block)-1]
		}
		for i, sample := range block {
			byRank[i%world] = append(byRank[i%world], sample)
			if i >= own {
				padded[i%world]++
			}
		}
	}
	return byRank, padded
}

// globalBatchSizes returns the global batch sizes to test: 0 (unset), and every size from world to maxSize.
func globalBatchSizes(world, maxSize int) []int {
	all := []int{0}
	for g := world; g <= maxSize; g++ {
		all = append(all, g)
	}
	return all
}

func TestDistributedMatchesReference(t *testing.T) {
	for n := range 40 {
		for world := 1; world <= 7; world++ {
			for _, global := range globalBatchSizes(world, 16) {
				for _, tail := range tails {
					checkPartitionMatchesReference(t, traceableOrder(n), world, global, tail)
				}
			}
		}
	}
}

func checkPartitionMatchesReference(t *testing.T, order sampler.Order, world, global int, tail sampler.Tail) {
	t.Helper()
	const seed, epoch = 3, 2
	byRank, padded := referencePartition(epochSamples(order, seed, epoch), world, global, tail)
	for rank, want := range byRank {
		d := sampler.Distributed{Order: order, Rank: rank, World: world, Seed: seed, Tail: tail, Global: global}
		if got := slices.Collect(d.Epoch(epoch, 0)); !slices.Equal(got, want) {
			t.Fatalf("%+v: %v, want %v", d, got, want)
		}
		if d.Len() != len(want) || d.Padded() != padded[rank] {
			t.Fatalf("%+v: Len %d, Padded %d, want %d, %d", d, d.Len(), d.Padded(), len(want), padded[rank])
		}
	}
}

func FuzzDistributed(f *testing.F) {
	f.Add(uint16(0), uint16(1), uint16(0), byte(0))
	f.Add(uint16(59999), uint16(3), uint16(128), byte(0))
	f.Add(uint16(59999), uint16(7), uint16(128), byte(1))
	f.Add(uint16(1), uint16(500), uint16(0), byte(0))
	f.Add(uint16(3000), uint16(500), uint16(777), byte(2))
	f.Fuzz(func(t *testing.T, n, world, global uint16, tail byte) {
		w, g := int(world%600)+1, int(global)
		if g > 0 {
			g = max(g, w)
		}
		checkPartitionMatchesReference(t, traceableOrder(n), w, g, tails[tail%3])
	})
}

func TestEpochCanStartAtAnyPosition(t *testing.T) {
	for _, order := range []sampler.Order{traceableOrder(23), sampler.Sequential(23), sampler.Shuffled(23), sampler.Torch(23)} {
		for world := 1; world <= 5; world++ {
			for _, global := range globalBatchSizes(world, 9) {
				for _, tail := range tails {
					for rank := range world {
						d := sampler.Distributed{Order: order, Rank: rank, World: world, Seed: 5, Tail: tail, Global: global}
						stagetest.Seek(t, d.Epoch, 0, 3)
					}
				}
			}
		}
	}
}

// Pad, Drop and Uneven each handle the leftover samples of an epoch as documented, and each step contains only
// samples from its global batch.
func TestTailPolicies(t *testing.T) {
	for n := range fullOrShort(50, 20) {
		for world := 1; world <= 7; world++ {
			for _, global := range globalBatchSizes(world, 20) {
				for _, tail := range tails {
					checkTailPolicy(t, n, world, global, tail)
				}
			}
		}
	}
}

// checkTailPolicy checks that an epoch of n samples drops or pads no more samples than tail allows, and contains no
// duplicates other than padding.
func checkTailPolicy(t *testing.T, n, world, global int, tail sampler.Tail) {
	t.Helper()
	var (
		times     = make([]int, n) // how often each sample is read, without padding
		lens      = map[int]bool{} // distinct per-rank sample counts
		steps     = map[int]bool{} // distinct per-rank step counts
		padded    int
		perGlobal = max(global, world) // samples per step, summed over all ranks
	)
	for rank := range world {
		d := sampler.Distributed{Order: sampler.Sequential(n), Rank: rank, World: world, Tail: tail, Global: global}
		all := slices.Collect(d.Epoch(0, 0))
		lens[len(all)] = true
		padded += d.Padded()
		plan := batch.Plan{Samples: d.Epoch, Padded: d.Padded(), Size: sampler.PerRank(perGlobal, world, rank)}
		count := 0
		for step := range plan.Epoch(0, 0) {
			count++
			for _, sample := range step.Samples[:step.Rows()] {
				times[sample]++
				if sample/perGlobal != step.Index {
					t.Fatalf("n %d world %d global %d %v: sample %d is in step %d", n, world, global, tail, sample, step.Index)
				}
			}
		}
		steps[count] = true
		if plain := d; global%world == 0 {
			plain.Global = 0
			if !slices.Equal(slices.Collect(plain.Epoch(0, 0)), all) {
				t.Fatalf("%+v: Global changes the order although World divides it", d)
			}
		}
	}
	missing := 0
	for _, k := range times {
		switch {
		case k > 1:
			t.Fatalf("n %d world %d global %d %v: some samples are read twice: %v", n, world, global, tail, times)
		case k == 0:
			missing++
		}
	}
	switch tail {
	case sampler.Pad:
		if missing > 0 || padded >= world || len(steps) > 1 {
			t.Fatalf("n %d world %d global %d pad: %d missing, %d padded, numbers of steps %v", n, world, global, missing, padded, steps)
		}
	case sampler.Drop:
		if missing >= world || padded > 0 || len(steps) > 1 {
			t.Fatalf("n %d world %d global %d drop: %d missing, %d padded, numbers of steps %v", n, world, global, missing, padded, steps)
		}
	case sampler.Uneven:
		if missing > 0 || padded > 0 {
			t.Fatalf("n %d world %d global %d uneven: %d missing, %d padded", n, world, global, missing, padded)
		}
	}
	if tail != sampler.Uneven && global%world == 0 && len(lens) > 1 {
		t.Fatalf("n %d world %d global %d %v: ranks read different numbers of samples: %v", n, world, global, tail, lens)
	}
}

// A run can resume with a different global batch size and world size if its position is a multiple of the new batch
// size, or if the epoch is over. Each sample is then still read exactly once. Otherwise Resume returns an error, and
// every alternative that the error suggests must work.
func TestResumeWithDifferentBatchSize(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	isSelected := long.OneIn(t, 10)
	for n := range 20 {
		for _, tail := range tails {
			for _, old := range []sampler.Distributed{{World: 1, Global: 1}, {World: 2, Global: 3}, {World: 2, Global: 4}, {World: 3, Global: 4}, {World: 1, Global: 6}, {World: 4, Global: 9}} {
				if !isSelected() {
					continue
				}
				old.Order, old.Tail = traceableOrder(n), tail
				before := samplesOfAllRanks(old, resumedEpoch, 0)
				for world := 1; world <= 4; world++ {
					for global := world; global <= 12; global++ {
						d := sampler.Distributed{Order: traceableOrder(n), World: world, Tail: tail, Global: global}
						end := len(samplesOfAllRanks(d, resumedEpoch, 0))
						for step := range (n+old.Global-1)/old.Global + 2 {
							checkResume(t, old, d, step, before, end)
						}
					}
				}
			}
		}
	}
}

const resumedEpoch = 1

// checkResume saves a cursor from old at the given step, and checks that d either resumes at the right sample or
// suggests valid alternatives. oldSamples is a full epoch of old, and epochLen is the number of samples in an epoch
// of d.
func checkResume(t *testing.T, old, d sampler.Distributed, step int, oldSamples []int, epochLen int) {
	const epoch = resumedEpoch
	c := old.Cursor(epoch, step)
	at, err := d.Resume(c)
	position := min(step*old.Global, d.Order.Len())
	switch {
	case position%d.Global > 0 && position < epochLen:
		checkSuggestions(t, err, d, c, epochLen)
	case err != nil:
		t.Fatalf("%+v after %+v: %v", d, c, err)
	case position >= epochLen:
		if at != d.Cursor(epoch+1, 0) {
			t.Fatalf("%+v after %+v: resumed at %+v, want the start of the next epoch", d, c, at)
		}
	default:
		got := slices.Concat(oldSamples[:position], samplesOfAllRanks(d, at.Epoch, at.Step))
		if want := epochSamples(d.Order, d.Seed, epoch)[:epochLen]; !slices.Equal(got, want) {
			t.Fatalf("%+v after %+v: %v, want %v", d, c, got, want)
		}
	}
}

// samplesOfAllRanks returns the samples that all ranks together read from firstStep to the end of an epoch, excluding
// padding. d.Order must yield its samples in ascending order.
func samplesOfAllRanks(d sampler.Distributed, epoch, firstStep int) (samples []int) {
	var steps [][]int
	for d.Rank = range d.World {
		for step := range d.Batches().Epoch(epoch, firstStep) {
			for len(steps) <= step.Index-firstStep {
				steps = append(steps, nil)
			}
			steps[step.Index-firstStep] = append(steps[step.Index-firstStep], step.Samples[:step.Rows()]...)
		}
	}
	for _, s := range steps {
		slices.Sort(s) // a traceableOrder is ascending
		samples = append(samples, s...)
	}
	return samples
}

var suggestionPattern = regexp.MustCompile(`checkpoint at step (\d+) \(position (\d+)\) or (?:step (\d+) \(position (\d+)\)|the end of the epoch)(?:, or resume from this checkpoint with global batch size (\d+)(?: or (\d+))?)?$`)

// checkSuggestions checks that err, an error from d.Resume(c), suggests the nearest checkpoints and batch sizes with
// which Resume succeeds. epochLen is the number of samples in an epoch of d.
func checkSuggestions(t *testing.T, err error, d sampler.Distributed, c sampler.Cursor, epochLen int) {
	if err == nil {
		t.Fatalf("%+v after %+v: no error", d, c)
	}
	found := suggestionPattern.FindStringSubmatch(err.Error())
	if found == nil {
		t.Fatalf("%+v after %+v: %v", d, c, err)
	}
	var number [7]int
	for i, text := range found[1:] {
		number[i+1], _ = strconv.Atoi(text)
	}
	after := number[3]
	if found[3] == "" {
		after = (epochLen + c.Global - 1) / c.Global
	}
	if number[1] >= c.Step || after <= c.Step || number[2] != number[1]*c.Global || number[4] != number[3]*c.Global {
		t.Fatalf("%v: wrong suggestions for step %d", err, c.Step)
	}
	for at := c; number[1] <= after; number[1]++ {
		at.Step = number[1]
		if _, e := d.Resume(at); (e == nil) != (at.Step == after || found[2] == strconv.Itoa(at.Step*c.Global)) {
			t.Fatalf("%v, but at step %d: %v", err, at.Step, e)
		}
	}
	// The error must suggest the nearest compatible batch sizes below and above d.Global.
	below, above := 0, 0
	for global := d.World; global <= c.Step*c.Global; global++ {
		if c.Step*c.Global%global > 0 {
			continue
		}
		other := d
		other.Global = global
		switch _, err := other.Resume(c); {
		case err != nil:
		case global < d.Global:
			below = global
		case above == 0:
			above = global
		}
	}
	if below == 0 || above == 0 {
		below, above = below+above, 0
	}
	if number[5] != below || number[6] != above {
		t.Fatalf("got error %v, want it to suggest batch sizes %d and %d", err, below, above)
	}
}

// Distributed yields the same indices as DistributedSampler in PyTorch 2.6.0. The expected indices in
// testdata/torch.json were generated with internal/torchrand/testdata/trim.py.
func TestDistributedMatchesPyTorch(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	text, err := os.ReadFile("testdata/torch.json")
	if err != nil {
		t.Fatal(err)
	}
	var golden struct {
		Records []struct {
			N, World, Rank, Epoch int
			Seed                  uint64
			Shuffle               bool
			Drop                  bool `json:"drop_last"`
			Total                 int  `json:"total_size"`
			Indices               []int
			Sum                   string `json:"sha256"`
		} `json:"distributed_sampler"`
	}
	if err := json.Unmarshal(text, &golden); err != nil {
		t.Fatal(err)
	}
	for _, g := range golden.Records {
		d := sampler.Distributed{Order: sampler.Sequential(g.N), Rank: g.Rank, World: g.World, Seed: g.Seed}
		if g.Shuffle {
			d.Order = sampler.Torch(g.N)
		}
		if g.Drop {
			d.Tail = sampler.Drop
		}
		got := slices.AppendSeq(make([]int, 0, d.Len()), d.Epoch(g.Epoch, 0))
		if d.Len()*g.World != g.Total {
			t.Errorf("%+v: Len %d on each of %d ranks, want %d in all", d, d.Len(), g.World, g.Total)
		}
		if g.Sum == "" && !slices.Equal(got, g.Indices) || g.Sum != "" && hashInts(got) != g.Sum {
			t.Errorf("%+v, epoch %d: %v…, want %v", d, g.Epoch, got[:min(8, len(got))], g.Indices)
		}
	}
	if len(golden.Records) < 2300 {
		t.Errorf("only %d golden records", len(golden.Records))
	}
}

// hashInts returns the hexadecimal SHA-256 hash of numbers, encoded as little-endian int64 values.
func hashInts(numbers []int) string {
	text := make([]byte, 0, 8*len(numbers))
	for _, v := range numbers {
		text = binary.LittleEndian.AppendUint64(text, uint64(v))
	}
	h := sha256.Sum256(text)
	return hex.EncodeToString(h[:])
}

func TestSeekDoesNotComputeSkippedSamples(t *testing.T) {
	calls := 0
	d := sampler.Distributed{Order: countingOrder{sampler.Shuffled(1e9), &calls}, Rank: 3, World: 8}
	k := 1e8
	for sample := range d.Epoch(0, int(k)) {
		if want := sampler.Shuffled(1e9).Epoch(0, 0)(3 + 8*int(k)); sample != want {
			t.Errorf("sample %d, want %d", sample, want)
		}
		if k++; k == 1e8+5 {
			break
		}
	}
	if calls > 100 { // a few positions are computed in advance
		t.Errorf("%d positions computed for 5 samples", calls)
	}
}

// countingOrder wraps an Order and counts the positions that are computed.
type countingOrder struct {
	sampler.Order
	calls *int
}

func (c countingOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	at := c.Order.Epoch(seed, epoch)
	return func(pos int) int { *c.calls++; return at(pos) }
}

// Distributed handles dataset, world and batch sizes near math.MaxInt without integer overflow.
func TestHugeLengthsDoNotOverflow(t *testing.T) {
	const most = math.MaxInt
	for _, tt := range []struct {
		d           sampler.Distributed
		len, padded int
		last        int // last sample
	}{
		{sampler.Distributed{Order: sampler.Sequential(most), Tail: sampler.Pad}, most, 0, most - 1},
		{sampler.Distributed{Order: sampler.Sequential(most), World: 2, Rank: 0, Tail: sampler.Uneven}, most/2 + 1, 0, most - 1},
		{sampler.Distributed{Order: sampler.Sequential(most), World: 2, Rank: 1, Tail: sampler.Uneven}, most / 2, 0, most - 2},
		{sampler.Distributed{Order: sampler.Sequential(most), World: 2, Rank: 1, Tail: sampler.Drop}, most / 2, 0, most - 2},
		{sampler.Distributed{Order: sampler.Sequential(most - 1), World: most, Rank: most - 1}, 1, 1, 0},
		{sampler.Distributed{Order: sampler.Sequential(most), World: most, Rank: most - 1}, 1, 0, most - 1},
		{sampler.Distributed{Order: sampler.Sequential(most), World: 2, Rank: 1, Global: most}, most / 2, 0, most - 2},
		{sampler.Distributed{Order: sampler.Sequential(most - 5), World: 4, Rank: 3, Global: most - 1}, most / 4, 1, 1},
		{sampler.Distributed{Order: sampler.Sequential(5), World: most, Rank: 11}, 1, 1, 1},
	} {
		if err := tt.d.Validate(); err != nil {
			t.Error(err)
			continue
		}
		if tt.d.Len() != tt.len || tt.d.Padded() != tt.padded {
			t.Errorf("%+v: Len %d, Padded %d, want %d, %d", tt.d, tt.d.Len(), tt.d.Padded(), tt.len, tt.padded)
		}
		if got := slices.Collect(tt.d.Epoch(0, tt.len-1)); !slices.Equal(got, []int{tt.last}) {
			t.Errorf("%+v: the last sample is %v, want %d", tt.d, got, tt.last)
		}
		if got := slices.Collect(tt.d.Epoch(0, most)); len(got) > 0 {
			t.Errorf("%+v: Epoch yields %v after the last sample", tt.d, got)
		}
	}
}

func TestValidate(t *testing.T) {
	ten := sampler.Sequential(10)
	for want, d := range map[string]sampler.Distributed{
		"": {Order: ten, World: 3, Rank: 2, Global: 3},
		"sampler: Order is nil; set it to a sampling order":             {},
		"invalid World -1: the number of ranks":                         {Order: ten, World: -1},
		"invalid Rank 3 for world size 3: must be between 0 and 2":      {Order: ten, World: 3, Rank: 3},
		"invalid Rank -1 for world size 1":                              {Order: ten, Rank: -1},
		"invalid Rank 1 for world size 1":                               {Order: ten, Rank: 1},
		"invalid Tail 3: must be Pad, Drop or Uneven":                   {Order: ten, Tail: 3},
		"invalid Tail -1: must be Pad":                                  {Order: ten, Tail: -1},
		"invalid Global -2: the global batch size must not be negative": {Order: ten, Global: -2},
		"smaller than world size 4":                                     {Order: ten, World: 4, Global: 3},
		"sampling order deck/1(-1) has negative length -1":              {Order: traceableOrder(-1)},
		"is too long to be padded; set Tail to Drop or Uneven":          {Order: sampler.Sequential(math.MaxInt), World: 2},
		"invalid Rank 9 for world size 2: must be between 0 and 1; invalid Global -1: the global batch size must not be negative; Order is nil": {World: 2, Rank: 9, Global: -1},
	} {
		err := d.Validate()
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", d, err, want)
		}
		for name, f := range map[string]func(){
			"Len":         func() { d.Len() },
			"Padded":      func() { d.Padded() },
			"Epoch":       func() { d.Epoch(0, 0) },
			"Cursor":      func() { d.Cursor(0, 0) },
			"Fingerprint": func() { d.Fingerprint(0) },
		} {
			if p := recoverPanic(f); fmt.Sprint(p) != fmt.Sprint(err) {
				t.Errorf("%+v: %s panics with %v, want %v", d, name, p, err)
			}
		}
	}
	if p := recoverPanic(func() { sampler.Distributed{Order: ten}.Epoch(0, -1) }); p != "sampler: invalid skip -1: must not be negative" {
		t.Errorf("a skip of -1 panics with %v", p)
	}
}

// recoverPanic calls f and returns the value that it panics with, or nil if it does not panic.
func recoverPanic(f func()) (p any) {
	defer func() { p = recover() }()
	f()
	return nil
}

// If Distributed.Global is 0, the methods that need a batch size panic or return an error that asks the user to set
// it.
func TestMissingGlobalBatchSizeIsReported(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Sequential(10), World: 2}
	const want = "sampler: Distributed.Global is 0; set it to the global batch size"
	for _, f := range []func(){func() { d.Batches() }, func() { d.Steps() }, func() { d.Cursor(0, 0) }} {
		if p := recoverPanic(f); p != want {
			t.Errorf("panic %v, want %q", p, want)
		}
	}
	if _, err := d.Resume(sampler.Cursor{}); err == nil || err.Error() != want {
		t.Errorf("Resume returned error %v, want %q", err, want)
	}
}

// For every tail policy and world size, Steps returns the number of batches that an epoch actually yields.
func TestStepsMatchesBatchCount(t *testing.T) {
	for n := range 30 {
		for _, tail := range tails {
			for world := 1; world <= 4; world++ {
				d := sampler.Distributed{Order: sampler.Sequential(n), World: world, Tail: tail, Global: 6}
				for d.Rank = range world {
					count := 0
					for range d.Batches().Epoch(0, 0) {
						count++
					}
					if got := d.Batches().Steps(); got != count || d.Rank == 0 && d.Steps() != count {
						t.Errorf("%+v: Batches has %d steps, Steps is %d and %d", d, count, got, d.Steps())
					}
				}
			}
		}
	}
}

func TestPerRankSplitsBatchEvenly(t *testing.T) {
	for global := range 50 {
		for world := range 12 {
			total := 0
			for rank := range max(1, world) {
				share := sampler.PerRank(global, world, rank)
				if floor := global / max(1, world); share != floor && share != floor+1 {
					t.Errorf("PerRank(%d, %d, %d) = %d", global, world, rank, share)
				}
				total += share
			}
			if total != global {
				t.Errorf("the shares of %d on %d ranks add up to %d", global, world, total)
			}
		}
	}
	if got := sampler.PerRank(math.MaxInt, math.MaxInt, 0); got != 1 {
		t.Errorf("PerRank(MaxInt, MaxInt, 0) = %d", got)
	}
}

// fullOrShort returns short if the tests run with -short, as they do under the race detector, and full otherwise.
func fullOrShort(full, short int) int {
	if testing.Short() {
		return short
	}
	return full
}
