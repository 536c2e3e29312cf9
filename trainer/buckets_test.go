package trainer

import (
	"slices"
	"testing"
	"time"
)

// planBuckets assigns gradients to buckets from the last parameter to the first, and omits parameters that are not
// trained.
func TestPlanBuckets(t *testing.T) {
	for _, c := range []struct {
		values      []int // number of 4-byte values in each trained parameter
		first, rest int   // sizes in bytes of the first bucket and of later buckets
		want        [][2]int
	}{
		{nil, 8, 8, nil},
		{[]int{1}, 8, 8, [][2]int{{0, 0}}},
		{[]int{1, 1, 1, 1, 1}, 8, 12, [][2]int{{3, 4}, {0, 2}}},
		{[]int{100, 1, 1}, 8, 12, [][2]int{{1, 2}, {0, 0}}},
		{[]int{1, 100, 1}, 8, 12, [][2]int{{2, 2}, {1, 1}, {0, 0}}},
		{[]int{784 * 512, 512, 512 * 10, 10}, 1 << 20, 25 << 20, [][2]int{{0, 3}}},
		{[]int{100, 100, 100, 3, 1}, 64, 128, [][2]int{{3, 4}, {2, 2}, {1, 1}, {0, 0}}},
		{[]int{100, 100, 100, 3, 0}, 256, 128, [][2]int{{2, 4}, {1, 1}, {0, 0}}},
		{[]int{0, 0, 3}, 4, 4, [][2]int{{2, 2}, {0, 1}}},
	} {
		var params []gradientRange
		at := 0
		for _, n := range c.values {
			params = append(params, gradientRange{ParamRange{From: at, To: at + n}, true}, gradientRange{ParamRange{From: 1000, To: 1007}, false})
			at += n
		}
		var got [][2]int
		for _, b := range planBuckets(params, c.first, c.rest) {
			got = append(got, [2]int{b.params[0] / 2, b.params[len(b.params)-1] / 2})
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("sizes %v, limits %d and %d: got buckets %v, want %v", c.values, c.first, c.rest, got, c.want)
		}
	}
}

// Durations returns the total all-reduce time, and the portion that did not overlap the backward pass. Time that a
// bucket spends waiting for the previous bucket is not counted twice.
func TestReducerDurations(t *testing.T) {
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	for _, c := range []struct {
		name       string
		buckets    [][2]int // start and end times, in milliseconds
		computed   int
		all, after int
	}{
		{"hidden", [][2]int{{0, 10}}, 10, 10, 0},
		{"exposed", [][2]int{{5, 15}}, 5, 10, 10},
		{"half", [][2]int{{0, 10}}, 5, 10, 5},
		{"two, with a gap", [][2]int{{0, 10}, {20, 30}}, 22, 20, 8},
		{"two, the second waits for the first", [][2]int{{0, 10}, {2, 20}}, 12, 20, 8},
	} {
		var r reducer
		for _, b := range c.buckets {
			r.buckets = append(r.buckets, bucket{startTime: at(b[0]), endTime: at(b[1])})
		}
		all, after := r.Durations(at(c.computed))
		if all.Milliseconds() != int64(c.all) || after.Milliseconds() != int64(c.after) {
			t.Errorf("%s: Durations = %v, %v; want %dms, %dms", c.name, all, after, c.all, c.after)
		}
	}
}

func TestJoinNames(t *testing.T) {
	if got := joinNames([]string{"a", "b"}); got != "a, b" {
		t.Errorf("joinNames = %q, want both names separated by a comma", got)
	}
	if got := joinNames(make([]string, 10)); got != ", , , , , , ,  and 2 more" {
		t.Errorf("joinNames = %q, want 8 empty names and a count of the other 2", got)
	}
}
