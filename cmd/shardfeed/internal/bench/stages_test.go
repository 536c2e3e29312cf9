package bench

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

func TestPrintResultsMarksMissedTargets(t *testing.T) {
	var out strings.Builder
	err := printResults(&out, []suite.Result{
		{Measure: "remote", Workload: "idle", Value: 0, Unit: "cores", Against: suite.Target, AgainstValue: 0.1},
		{Measure: "remote", Workload: "start", Value: 6, Unit: "s", Against: suite.Target, AgainstValue: 5},
	})
	got := strings.Join(strings.Fields(out.String()), " ")
	if want := "remote idle 0 cores needed: at most 0.1 start 6 s needed: at most 5 missed"; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
