package lanes

import (
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const mib = 1 << 20

func sourceWithEqualShards(share float64, shards int, bytes int64) Source {
	return Source{share, slices.Repeat([]int{1000}, shards), slices.Repeat([]int64{bytes}, shards)}
}

func TestChooseLaneCounts(t *testing.T) {
	giant := sourceWithEqualShards(1, 100, mib)
	giant.Bytes[7] = 21 * mib
	for name, c := range map[string]struct {
		sources       []Source
		global, world int
		want          []int
	}{
		"2 GB a rank":              {[]Source{sourceWithEqualShards(1, 1024, 128*mib)}, 2048, 8, []int{112}},
		"the package comment":      {[]Source{sourceWithEqualShards(1, 200, 100e6)}, 256, 8, []int{48}},
		"the same, with 1 GB":      {[]Source{sourceWithEqualShards(1, 200, 1e9)}, 256, 8, []int{16}},
		"a quarter":                {[]Source{sourceWithEqualShards(1, 1024, mib)}, 2048, 8, []int{256}},
		"a multiple of the ranks":  {[]Source{sourceWithEqualShards(1, 256, mib)}, 96, 6, []int{60}},
		"a divisor of the ranks":   {[]Source{sourceWithEqualShards(1, 24, mib)}, 64, 8, []int{4}},
		"ranks without a divisor":  {[]Source{sourceWithEqualShards(1, 24, mib)}, 70, 7, []int{4}},
		"one for each slot":        {[]Source{sourceWithEqualShards(1, 1024, mib)}, 24, 8, []int{24}},
		"not more than 1,024":      {[]Source{sourceWithEqualShards(1, 9000, mib)}, 4096, 8, []int{1024}},
		"one for each rank":        {[]Source{sourceWithEqualShards(1, 9000, mib)}, 4096, 2048, []int{2048}},
		"one shard costs the same": {[]Source{sourceWithEqualShards(1, 1, mib)}, 256, 8, []int{256}},
		"shards above 2 GB":        {[]Source{sourceWithEqualShards(1, 100, 3000*mib)}, 256, 8, []int{8}},
		"the largest shards count": {[]Source{giant}, 256, 1, []int{10}},
		"no files":                 {[]Source{{Share: 1, Rows: slices.Repeat([]int{5}, 40)}}, 256, 1, []int{10}},
		"by weight":                {[]Source{sourceWithEqualShards(0.75, 80, mib), sourceWithEqualShards(0.25, 80, mib)}, 256, 1, []int{30, 10}},
		"a small batch is divided": {[]Source{sourceWithEqualShards(0.75, 80, mib), sourceWithEqualShards(0.25, 80, mib)}, 8, 1, []int{6, 2}},
		"each rank has its shards": {[]Source{sourceWithEqualShards(0.9, 80, mib), sourceWithEqualShards(0.1, 80, mib)}, 8, 8, []int{8, 8}},
		"each keeps one":           {slices.Repeat([]Source{sourceWithEqualShards(0.05, 100, 128*mib)}, 20), 256, 1, slices.Repeat([]int{1}, 20)},
		"weight 0 has no share":    {[]Source{sourceWithEqualShards(1, 40, mib), sourceWithEqualShards(0, 400, mib)}, 256, 1, []int{10, 1}},
	} {
		if got := Choose(c.sources, c.global, c.world); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v lanes, want %v", name, got, c.want)
		}
	}
}
