package stream

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// A document is never taken for another, and few stay unidentified unless their values have changed.
func TestIdentifyDocuments(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var all, fewer, others []uint32
		for range 64 + random.IntN(200) {
			all = append(all, random.Uint32())
			others = append(others, random.Uint32())
			if random.IntN(30) > 0 {
				fewer = append(fewer, all[len(all)-1])
			}
		}
		for _, c := range []struct{ before, now []uint32 }{{all, all}, {all, fewer}, {fewer, all}, {all, others}} {
			long := unit{fingerprints: c.before, bits: longBits}
			for _, u := range []unit{long, long.shortened()} {
				missed := 0
				for i, got := range u.identify(c.now) {
					want := slices.Index(c.now, c.before[i])
					if got >= 0 && got != want {
						t.Fatalf("seed %d, %d bits: document %d is found at %d, want %d", seed, u.bits, i, got, want)
					}
					if got != want {
						missed++
					}
				}
				if most := (longBits - u.bits) * max(len(c.before)-len(c.now), len(c.now)-len(c.before)) / 8; missed > most {
					t.Errorf("seed %d, %d bits: %d documents are missed, want at most %d", seed, u.bits, missed, most)
				}
			}
		}
	}
}

// Documents may differ only in floats, which have no fingerprint. If one of them is dropped, nobody knows which.
func TestEqualFingerprintsAreIdentifiedOnlyByTheirPlaces(t *testing.T) {
	u := unit{fingerprints: []uint32{7, 5, 5, 9}, bits: longBits}
	if got := u.identify(u.fingerprints); !slices.Equal(got, []int{0, 1, 2, 3}) {
		t.Errorf("the same documents are found at %v", got)
	}
	if got := u.identify([]uint32{7, 5, 9}); !slices.Equal(got, []int{0, -1, -1, 2}) {
		t.Errorf("without one of them, they are found at %v", got)
	}
}

func TestRunsAgreeWithLists(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		draw := func() []int { return slices.Sorted(slices.Values(random.Perm(20)[:random.IntN(21)])) }
		a, b := draw(), draw()
		first := random.IntN(len(a) + 1)
		end := first + random.IntN(len(a)-first+1)
		those := func(of []int, keep func(int) bool) runs {
			return runsOf(slices.DeleteFunc(slices.Clone(of), func(n int) bool { return !keep(n) }))
		}
		for name, pair := range map[string][2]runs{
			"union":   {runsOf(a).union(runsOf(b)), runsOf(slices.Concat(a, b))},
			"without": {runsOf(a).without(runsOf(b)), those(a, func(n int) bool { return !slices.Contains(b, n) })},
			"within":  {runsOf(a).within(first, end), those(a, func(n int) bool { return first <= n && n < end })},
			"slice":   {runsOf(a).slice(first, end), runsOf(a[first:end])},
		} {
			if !slices.Equal(pair[0], pair[1]) {
				t.Fatalf("%s of %v, with %v or %d to %d, is %v, want %v", name, a, b, first, end, pair[0], pair[1])
			}
		}
	}
}
