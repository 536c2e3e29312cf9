package suite

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// fixedCost returns a fake benchmark operation that reports the given time and allocations per iteration.
func fixedCost(seconds, allocs float64) op {
	return func(n int) (cost, error) { return cost{float64(n) * seconds, float64(n) * allocs}, nil }
}

func approxEqual(got, want float64) bool { return math.Abs(got-want) <= 1e-9*math.Abs(want) }

func TestComparisonComputesRatioToBaseline(t *testing.T) {
	for _, c := range []struct {
		metric                 metric
		value, against, better float64
	}{
		{throughputMetric(10, "samples/s"), 5, 20, 0.25},
		{timePerItem(2, "ms"), 1000, 250, 0.25},
		{metric{"% idle", func(s float64) float64 { return 10 * s }}, 20, 5, 80. / 95},
	} {
		r, err := comparison{metric: c.metric, baselineName: "a baseline", subject: fixedCost(2, 3), baseline: fixedCost(0.5, 7)}.run(t.Context(), time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		if !approxEqual(r.Value, c.value) || !approxEqual(r.AgainstValue, c.against) || !approxEqual(r.Ratio, c.better) || r.Allocs != 3 || r.Spread > 1e-9 {
			t.Errorf("%s: %+v, want values %v and %v, and ratio %v", c.metric.unit, r, c.value, c.against, c.better)
		}
	}
}

func TestComparisonPropagatesErrors(t *testing.T) {
	broken := errors.New("broken")
	for _, c := range []comparison{
		{subject: func(int) (cost, error) { return cost{}, broken }, baseline: fixedCost(1, 0)},
		{subject: fixedCost(1, 0), baseline: func(n int) (cost, error) { return cost{}, broken }},
	} {
		c.metric = timePerItem(1, "s")
		if _, err := c.run(t.Context(), time.Millisecond); !errors.Is(err, broken) {
			t.Errorf("error %v, want %v", err, broken)
		}
	}
}

func TestMedianAndSpread(t *testing.T) {
	v := []float64{4, 1, 3, 2, 100}
	if m, s := measuring.Median(v), spread(v); m != 3 || !approxEqual(s, (4.-2)/2/3) {
		t.Errorf("median = %v and spread = %v, want 3 and 1/3", m, s)
	}
	if measuring.Median(nil) != 0 || spread(nil) != 0 || measuring.Median([]float64{1, 2}) != 1.5 {
		t.Error("wrong median or spread of no values, or median of two")
	}
}

// If a rank fails, its error is returned both by the running operation and by the call that stops the ranks.
func TestRankErrorIsPropagated(t *testing.T) {
	broken := errors.New("broken")
	setup := func(_ context.Context, g *local.Group) ([]func(int) error, func() error, error) {
		return []func(int) error{func(int) error {
			if g.Rank() == 1 {
				return broken
			}
			_, err := g.AllGather(t.Context(), nil)
			return err
		}}, func() error { return nil }, nil
	}
	ranks := startGoroutines(t.Context(), 2, setup)
	if _, err := ranks.op(0)(1); !errors.Is(err, broken) {
		t.Errorf("error %v, want %v", err, broken)
	}
	if err := ranks.stop(); !errors.Is(err, broken) {
		t.Errorf("stop: error %v, want %v", err, broken)
	}
}

func TestReadParsesResultsAndReportsInvalidLine(t *testing.T) {
	var got []Result
	for r, err := range Read(strings.NewReader(`# a machine

{"workload":"image","measure":"load/loader","value":1,"unit":"samples/s","against":"torch 2.15","against_value":2,"ratio":0.5,"allocs":3}
{"workload":"image","measure":"load/loader","value":1,"unit":"samples/s","spread":0.25}
{"workload":"image"}
`)) {
		if err != nil {
			if !strings.Contains(err.Error(), "invalid result on line 5") {
				t.Errorf("error %v, want an invalid result on line 5", err)
			}
			continue
		}
		got = append(got, r)
	}
	want := Result{Workload: "image", Measure: "load/loader", Value: 1, Unit: "samples/s", Against: "torch 2.15", AgainstValue: 2, Ratio: 0.5, Allocs: 3}
	if len(got) != 2 || got[0] != want || got[1].Spread != 0.25 {
		t.Errorf("Read yielded %+v, want %+v and a result with spread 0.25", got, want)
	}
}
