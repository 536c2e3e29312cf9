package bookmark

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// MatchDocuments never matches a saved fingerprint to the wrong document when documents are added, removed or replaced.
// With truncated fingerprints, it may leave a few documents unmatched.
func TestMatchDocuments(t *testing.T) {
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
			long := PartialInput{Fingerprints: c.before, Bits: FullFingerprintBits}
			for _, u := range []PartialInput{long, long.truncateFingerprints()} {
				missed := 0
				for i, got := range u.MatchDocuments(c.now) {
					want := slices.Index(c.now, c.before[i])
					if got >= 0 && got != want {
						t.Fatalf("seed %d, %d bits: document %d is found at %d, want %d", seed, u.Bits, i, got, want)
					}
					if got != want {
						missed++
					}
				}
				if most := (FullFingerprintBits - u.Bits) * max(len(c.before)-len(c.now), len(c.now)-len(c.before)) / 8; missed > most {
					t.Errorf("seed %d, %d bits: %d documents are missed, want at most %d", seed, u.Bits, missed, most)
				}
			}
		}
	}
}

// Documents that differ only in floating-point values have the same fingerprint. MatchDocuments matches them
// by position if the list is unchanged, and reports them as ambiguous if one was removed.
func TestMatchDocumentsWithDuplicateFingerprints(t *testing.T) {
	u := PartialInput{Fingerprints: []uint32{7, 5, 5, 9}, Bits: FullFingerprintBits}
	if got := u.MatchDocuments(u.Fingerprints); !slices.Equal(got, []int{0, 1, 2, 3}) {
		t.Errorf("the same documents are found at %v", got)
	}
	if got := u.MatchDocuments([]uint32{7, 5, 9}); !slices.Equal(got, []int{0, -1, -1, 2}) {
		t.Errorf("without one of them, they are found at %v", got)
	}
}

func TestIntSetMatchesSliceImplementation(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		draw := func() []int { return slices.Sorted(slices.Values(random.Perm(20)[:random.IntN(21)])) }
		a, b := draw(), draw()
		first := random.IntN(len(a) + 1)
		end := first + random.IntN(len(a)-first+1)
		those := func(of []int, keep func(int) bool) IntSet {
			return SetOf(slices.DeleteFunc(slices.Clone(of), func(n int) bool { return !keep(n) }))
		}
		for name, pair := range map[string][2]IntSet{
			"union":   {SetOf(a).Union(SetOf(b)), SetOf(slices.Concat(a, b))},
			"without": {SetOf(a).Difference(SetOf(b)), those(a, func(n int) bool { return !slices.Contains(b, n) })},
			"within":  {SetOf(a).Clip(first, end), those(a, func(n int) bool { return first <= n && n < end })},
			"slice":   {SetOf(a).Slice(first, end), SetOf(a[first:end])},
		} {
			if !slices.Equal(pair[0], pair[1]) {
				t.Fatalf("%s of %v, with %v or %d to %d, is %v, want %v", name, a, b, first, end, pair[0], pair[1])
			}
		}
	}
}
