package sampler

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// equalShardSizes returns the row counts of equally sized shards.
func equalShardSizes(shards, rows int) []int { return slices.Repeat([]int{rows}, shards) }

// randomShardSizes returns a random row count between 0 and maxRows for each shard.
func randomShardSizes(r *rand.Rand, shards, maxRows int) []int {
	rows := make([]int, shards)
	for i := range rows {
		rows[i] = r.IntN(maxRows + 1)
	}
	return rows
}

// referenceOrder is a slow reference implementation of Interleaved. It concatenates the shuffled shards, splits the
// result into lanes, rotates each lane to its start offset, and reads the lanes round-robin.
func (s *interleavedEpoch) referenceOrder() (order []int) {
	var offsets []int
	for i := range s.shards() {
		shard := s.shardOrder.at(i)
		n := s.first[shard+1] - s.first[shard]
		w := newFeistel(n)
		for row := range n {
			offsets = append(offsets, s.first[shard]+w.forward(&s.rowKeys.keys, s.rowKeys.tweak(s.first[shard]), row))
		}
	}
	lanes := make([][]int, len(s.start))
	for lane := range lanes {
		n := s.Len() / len(lanes)
		if lane < s.Len()%len(lanes) {
			n++
		}
		begin := s.start[lane] - (s.Len() - len(offsets))
		lanes[lane] = slices.Concat(offsets[begin:n], offsets[:begin])
		offsets = offsets[n:]
	}
	for i := range s.Len() {
		for _, lane := range lanes {
			if i < len(lane) {
				order = append(order, lane[i])
			}
		}
	}
	return order
}

func TestInterleavedMatchesReference(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for trial := range 3000 {
		rows := randomShardSizes(r, r.IntN(15), 1+r.IntN(40))
		o, epoch := Interleaved(rows, r.IntN(20)).(*interleaved), r.IntN(5)
		got, s := epochSamples(o, uint64(trial), epoch), o.shuffle(uint64(trial), epoch)
		if want := s.referenceOrder(); !slices.Equal(got, want) {
			t.Fatalf("%v of the shards %v is %v, want %v", o, rows, got, want)
		}
	}
}

func TestInterleavedIsInvertibleForHugeDatasets(t *testing.T) {
	for _, rows := range [][]int{{1 << 62, 1 << 61, 0, 7, 1<<61 - 8}, {math.MaxInt}, {1, math.MaxInt - 1}, equalShardSizes(1000, 1<<50)} {
		o := Interleaved(rows, 3)
		at, pos := o.Epoch(1, 2), o.(ordering.Invertible).Inverse(1, 2)
		for i := range 10_000 {
			p := int(hash(uint64(i)) % uint64(o.Len()))
			if i < 10 {
				p = o.Len() - 1 - i
			}
			sample := at(p)
			if sample < 0 || sample >= o.Len() || pos(sample) != p {
				t.Fatalf("%v: position %d has sample %d, whose position is %d", o, p, sample, pos(sample))
			}
		}
	}
}

// shardRowOrder exposes the shuffle within one shard as an Order, so that the statistical tests can run on it. Its
// Epoch method treats the seed as the shard number.
type shardRowOrder struct{ rows, pairs int }

func (o shardRowOrder) Len() int       { return o.rows }
func (o shardRowOrder) String() string { return "rows" }

func (o shardRowOrder) Epoch(shard uint64, epoch int) func(pos int) int {
	random := ordering.NewGenerator("lanes/1", 0, 0, uint64(epoch))
	k, w := newSharedKeys(&random), newFeistel(o.rows)
	if o.pairs > 0 {
		w.pairs = o.pairs
	}
	tweak := k.tweak(int(shard) * o.rows)
	return func(pos int) int { return w.forward(&k.keys, tweak, pos) }
}

// The shuffle within each shard passes the same statistical tests as Shuffled.
func TestInterleavedShufflesRowsWithinShard(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("slow")
	}
	epochs := func(i int) (uint64, int) { return 5, i }
	shards := func(i int) (uint64, int) { return uint64(i), 5 }
	for rows, trials := range map[int]int{2: 20_000, 3: 30_000, 4: 50_000, 5: 60_000} {
		for name, draw := range map[string]func(int) (uint64, int){"epochs": epochs, "shards": shards} {
			if z := permutationZScore(shardRowOrder{rows: rows}, trials, draw); math.Abs(z) > maxZScore {
				t.Errorf("%d rows over %d %s: %.1f deviations from chance", rows, trials, name, z)
			}
		}
	}
	if z := permutationZScore(shardRowOrder{4, 3}, 50_000, shards); z < maxZScore {
		t.Errorf("4 rows with 3 pairs of rounds pass the test: %.1f deviations", z)
	}
	for _, rows := range []int{16, 64, 256, 4096, 65_536} {
		if z := adjacencyZScore(shardRowOrder{rows: rows}, 1_000_000/rows); math.Abs(z) > maxZScore {
			t.Errorf("%d rows: the number of consecutive samples is %.1f deviations from chance", rows, z)
		}
		if z := differenceZScore(shardRowOrder{rows: rows}, 3, 0); math.Abs(z) > maxZScore {
			t.Errorf("%d rows: differences of neighbours are %.1f deviations from chance", rows, z)
		}
	}
	for _, rows := range []int{32, 1024} {
		o := shardRowOrder{rows: rows}
		for name, other := range map[string]func(shard uint64, epoch int) []int{
			"next shard": func(shard uint64, epoch int) []int { return epochSamples(o, shard+1, epoch) },
			"next epoch": func(shard uint64, epoch int) []int { return epochSamples(o, shard, epoch+1) },
		} {
			if d := similarityZScore(500, rows, func(trial int) (p, q []int) {
				return epochSamples(o, uint64(trial), trial/10), other(uint64(trial), trial/10)
			}); d > maxZScore {
				t.Errorf("%d rows and the %s: %.1f deviations from chance", rows, name, d)
			}
		}
	}
}

// Over many epochs, each sample appears at each position about equally often.
func TestInterleavedPositionsAreUniform(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	const epochs = 20_000
	o := Interleaved(equalShardSizes(12, 5), 4)
	counts := make([][]int, o.Len()) // counts[sample][position]
	for sample := range counts {
		counts[sample] = make([]int, o.Len())
	}
	for epoch := range epochs {
		for pos, sample := range epochSamples(o, 0, epoch) {
			counts[sample][pos]++
		}
	}
	for sample, c := range counts {
		if z := chiSquareZScore(c, o.Len()-1); math.Abs(z) > maxZScore {
			t.Errorf("positions of sample %d are %.1f deviations from chance", sample, z)
		}
	}
}

// Each batch reads about one shard per lane, and at most two shards that the previous batch did not read. This also
// holds if the last shard is shorter, as in most datasets.
func TestInterleavedShardLocality(t *testing.T) {
	const rows, lanes = 200, 16
	for _, shards := range []int{160, 159, 100, 17, 16} {
		for _, last := range []int{rows, rows / 2, 1} {
			o := Interleaved(append(equalShardSizes(shards-1, rows), last), lanes)
			var before []int
			fewest, most := lanes, 0
			for batch := range slices.Chunk(epochSamples(o, 1, 2), lanes) {
				var now []int
				for _, sample := range batch {
					now = append(now, sample/rows)
				}
				slices.Sort(now)
				now = slices.Compact(now)
				changed := 0
				for _, shard := range now {
					if _, found := slices.BinarySearch(before, shard); !found {
						changed++
					}
				}
				if before != nil {
					most = max(most, changed)
				}
				if len(batch) == lanes {
					fewest = min(fewest, len(now))
				}
				before = now
			}
			if fewest < lanes*3/4 || most > 2 {
				t.Errorf("%d shards, the last with %d rows: a batch of %d samples has only %d shards, or %d new ones", shards, last, lanes, fewest, most)
			}
		}
	}
}

func TestInterleavedString(t *testing.T) {
	order := func(lanes int, rows ...int) string { return Interleaved(rows, lanes).String() }
	if a, b := order(2, 3, 4), order(2, 0, 3, 0, 4, 0); a != b {
		t.Errorf("%s differs from %s, but empty shards should be ignored", a, b)
	}
	if a, b := order(0, equalShardSizes(200, 3)...), order(128, equalShardSizes(200, 3)...); a != b {
		t.Errorf("String with the default lanes = %s, want %s as with 128 lanes", a, b)
	}
	names := []string{order(2, 3, 4), order(2, 4, 3), order(1, 3, 4), order(2, 3, 3, 1), order(1, 7)}
	slices.Sort(names)
	if len(slices.Compact(names)) < 5 {
		t.Errorf("different orders have the same name: %q", names)
	}
}
