package train

import (
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/train/compare"
)

func TestMaxLocalRanks(t *testing.T) {
	for want, entries := range map[int][]compare.Entry{1: {{Ranks: 1}}, 2: nil, 4: {{Ranks: 4}, {Ranks: 1}}} {
		var o options
		o.launch.Nproc, o.compareEntries = 2, entries
		if got := o.maxLocalRanks(); got != want {
			t.Errorf("--compare %v: got %d ranks, want %d", entries, got, want)
		}
	}
}
