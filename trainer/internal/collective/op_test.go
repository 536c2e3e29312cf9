package collective

import "testing"

func TestMismatchReportsRanksWithDifferentOps(t *testing.T) {
	sum, shorter := Op{Kind: AllReduce, Length: 10, Offset: 64}, Op{Kind: AllReduce, Length: 9, Offset: 64}
	elsewhere := sum
	elsewhere.Offset = 128
	for _, test := range []struct {
		ops  []Op
		want string
	}{
		{ops: []Op{sum}},
		{ops: []Op{sum, sum, sum}},
		{ops: []Op{{Kind: AllGather, Length: 7}, {Kind: AllGather}, {Kind: AllGather, Length: 9}}},
		{[]Op{sum, shorter}, "rank 1 called all-reduce of 9 values, rank 0 called all-reduce of 10 values"},
		{[]Op{shorter, sum, sum}, "rank 0 called all-reduce of 9 values, ranks 1, 2 called all-reduce of 10 values"},
		{[]Op{sum, sum, shorter}, "rank 2 called all-reduce of 9 values, ranks 0, 1 called all-reduce of 10 values"},
		{[]Op{sum, elsewhere}, "rank 1 called all-reduce of 10 values at byte offset 128, rank 0 called all-reduce of 10 values at byte offset 64"},
		{
			[]Op{sum, {Kind: Broadcast, Length: 5, Root: 2}, sum, {Kind: AllGather, Length: 3}, sum},
			"rank 3 called all-gather of 3 bytes, rank 1 called broadcast of 5 values from rank 2, ranks 0, 2, 4 called all-reduce of 10 values",
		},
		{[]Op{{Kind: Join, Length: 8}, {Kind: Broadcast, Root: 1}}, "rank 1 called broadcast of 0 values from rank 1, rank 0 called join"},
	} {
		op := func(rank int) Op { return test.ops[rank] }
		if got := Mismatch(len(test.ops), op); got != test.want {
			t.Errorf("Mismatch of %v:\n got %q,\nwant %q", test.ops, got, test.want)
		}
	}
}
