package bench

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// simulateRun returns 100 benchmark results with 7% noise, of which about 5% are outliers. The result named slow is a
// real regression, with half the throughput. Result 0 uses shardfeed itself as its baseline.
func simulateRun(random *rand.Rand, slow string) (results []suite.Result) {
	vary := func() float64 { return 100 * math.Exp(0.07*random.NormFloat64()) }
	for i := range 100 {
		r := suite.Result{Measure: strconv.Itoa(i), Unit: "samples/s", Against: "memcpy", Value: vary(), AgainstValue: vary(), Spread: 0.03}
		if random.IntN(20) == 0 && r.Measure != slow {
			r.Value /= 3
		}
		if r.Measure == slow {
			r.Value /= 2
		}
		if i == 0 {
			r.Against, r.AgainstValue = "a fixed batch", r.Value
		}
		r.Ratio = r.Value / r.AgainstValue
		results = append(results, r)
	}
	return results
}

func TestConfirmRegressionsToleratesNoise(t *testing.T) {
	const trials = 50
	for _, c := range []struct {
		slow  string
		least int // minimum number of trials with the correct verdict
	}{{"", trials}, {"0", trials * 8 / 10}, {"1", trials * 8 / 10}} { // an outlier in the earlier run can hide a regression
		random := rand.New(rand.NewPCG(1, 2))
		right := 0
		for range trials {
			worse, _, err := confirmRegressions(simulateRun(random, ""), simulateRun(random, c.slow), func([]suite.Result) ([]suite.Result, error) {
				return simulateRun(random, c.slow), nil
			})
			if err != nil {
				t.Fatal(err)
			}
			var names []string
			for _, change := range worse {
				names = append(names, change.After.Measure)
			}
			if strings.Join(names, " ") == c.slow {
				right++
			}
		}
		t.Logf("slow result %q: %d of %d verdicts are right", c.slow, right, trials)
		if right < c.least {
			t.Errorf("slow result %q: want at least %d right verdicts", c.slow, c.least)
		}
	}
}

func TestOnlySuspectedRegressionsAreRerun(t *testing.T) {
	run := func(values ...float64) (results []suite.Result) {
		for i, value := range values {
			results = append(results, suite.Result{Measure: strconv.Itoa(i), Unit: "samples/s", Value: value})
		}
		return results
	}
	var asked []int
	worse, compared, err := confirmRegressions(run(100, 100, 100), run(100, 50, 50), func(suspects []suite.Result) ([]suite.Result, error) {
		asked = append(asked, len(suspects))
		return run(10, 100, 50), nil
	})
	if err != nil || compared != 3 || len(worse) != 1 || worse[0].After.Measure != "2" || !slices.Equal(asked, []int{2, 2, 1, 1, 1}) {
		t.Errorf("got regressions %v of %d, rerun sizes %v and error %v; want result 2 of 3, and [2 2 1 1 1]", worse, compared, asked, err)
	}
	for _, failure := range []error{nil, errors.New("killed")} {
		_, _, err = confirmRegressions(run(100), run(50), func([]suite.Result) ([]suite.Result, error) { return nil, failure })
		if err == nil {
			t.Errorf("no error, although a run with the error %v gave no result", failure)
		}
	}
}

func TestRerunSelector(t *testing.T) {
	for want, r := range map[string]suite.Result{
		"load/loader image": {Measure: "load/loader", Workload: "image"},
		"ddp mnist":         {Measure: "ddp", Workload: "mnist, 2 ranks"},
		"loop":              {Measure: "loop", Workload: "1 worker"},
		"data":              {Measure: "data", Workload: "image, 1.csv in batches of 64"},
	} {
		if got := new(options).rerunSelector(r); got != want {
			t.Errorf("rerunSelector(%+v) = %q, want %q", r, got, want)
		}
	}
}

func TestRegressionOmitsHugeRatio(t *testing.T) {
	for ratio, wantsRatio := range map[float64]bool{20: true, 2000: false} {
		r := suite.Result{Measure: "reshuffle/first", Unit: "µs", Value: 1, Against: "torch 2.0", AgainstValue: ratio, Ratio: ratio}
		if line := describeRegression(r, r); strings.Contains(line, "ratio") != wantsRatio {
			t.Errorf("a ratio of %v gives %q", ratio, line)
		}
	}
}
