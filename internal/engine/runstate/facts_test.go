package runstate

import "testing"

func TestParseFact(t *testing.T) {
	for text, want := range map[string]Fact{
		"60000 rows":                                      {kind: tableRows, count: 60000},
		"source 1: source 10: 7 rows":                     {kind: tableRows, count: 7, source: "source 1: source 10: "},
		"an epoch length of 12":                           {kind: epochLength, count: 12},
		"mixture weights [0 1] of documents":              {kind: mixtureWeights, shares: "0 1"},
		"source 0: row weights (0123456789abcdef)":        {kind: selection, source: "source 0: "},
		"a selection of 5 (0123456789abcdef)":             {kind: selection},
		"source 2: 90 tokens in 3 packed rows (0a1b2c3d)": {kind: packedRows, source: "source 2: ", stableText: "source 2: packed rows"},
		"4 buckets of 64 tokens (0a1b2c3d)":               {kind: buckets, stableText: "buckets of 64 tokens"},
		"packing to length 8 by concat":                   {kind: packedLength, count: 8},
		"source x: -3 rows":                               {},
		"12":                                              {},
	} {
		want.text = text
		if want.stableText == "" {
			want.stableText = text
		}
		if got := parseFact(text); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestSplitFacts(t *testing.T) {
	packed := SplitFacts("a stream, packing to length 8 by concat, not shuffled")
	if length, rows := packed.PackedLength(), SplitFacts("70 rows in the order 0a1b2c3d").Rows(); length != 8 || rows != 70 || packed.Rows() != 0 {
		t.Errorf("got the length %d, and %d and %d rows", length, rows, packed.Rows())
	}
	for text, want := range map[string]bool{
		"a stream, packing to length 16 by concat, not shuffled": true,
		"a stream, packing to length 16 by fit, not shuffled":    false,
		"a stream, packing to length 16 by concat":               false,
		"a stream, not shuffled":                                 false,
	} {
		if got := packed.EqualExceptPacking(SplitFacts(text)); got != want {
			t.Errorf("EqualExceptPacking(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestParseOrder(t *testing.T) {
	for text, want := range map[string]Order{
		"keyed/1(80)": {Family: "keyed", Samples: 80, withoutBatch: "keyed/1(80)"},
		"streaming-evenly/1(9 in 3 shards 0a, 2 lanes, global batch 8)": {Family: "streaming", Samples: 9, Global: 8, withoutBatch: "streaming-evenly/1(9 in 3 shards 0a)"},
		"neighbours/1(5, global batch 4)":                               {Family: "neighbours", Samples: 5, withoutBatch: "neighbours/1(5)"},
		"subset/1(keyed/1(80), 0a)":                                     {Family: "subset", Samples: -1, withoutBatch: "subset/1(keyed/1(80), 0a)"},
	} {
		want.text = text
		if got := parseOrder(text); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
