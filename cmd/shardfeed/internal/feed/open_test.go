package feed

import (
	"runtime"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/cores"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestCoresPerRank(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(12))
	t.Setenv("GOMAXPROCS", "12")
	for onCores, want := range map[float64]int{0: 3, 1: 12, 1.2: 10, 4: 3, 100: 1} {
		var r Request
		r.LocalRanks = 4
		r.RanksOnCores = onCores
		if got := r.coresPerRank(96); got != want {
			t.Errorf("%v ranks on 12 cores: %d for each, want %d", onCores, got, want)
		}
	}
}

// If GOMAXPROCS is lower than the number of available cores, as under a container's CPU quota, the quota is divided
// among all local ranks.
func TestCoresPerRankWithCPUQuota(t *testing.T) {
	if cores.Quota() >= 8 {
		t.Skip("the real CPU quota of this container would override the simulated one")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	t.Setenv("GOMAXPROCS", "")
	var r Request
	r.LocalRanks = 4
	r.RanksOnCores = 1
	if bound, limited := r.coresPerRank(8), r.coresPerRank(24); bound != 8 || limited != 2 {
		t.Errorf("%d cores without a quota and %d with one, want 8 and 2", bound, limited)
	}
}
