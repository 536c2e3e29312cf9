package suite

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
)

// throughputResult returns a Result in samples/s. If baselineName is empty, the Result has no baseline.
func throughputResult(measure, baselineName string, value, baseline, spread float64) Result {
	r := Result{Workload: "mnist", Measure: measure, Unit: "samples/s", Against: baselineName, Value: value, AgainstValue: baseline, Spread: spread}
	r.computeRatio()
	return r
}

// roundTripResults encodes results as JSON lines, and decodes them with Read.
func roundTripResults(t *testing.T, results []Result) (read []Result) {
	t.Helper()
	var file bytes.Buffer
	for _, r := range results {
		if err := json.NewEncoder(&file).Encode(r); err != nil {
			t.Fatal(err)
		}
	}
	for r, err := range Read(&file) {
		if err != nil {
			t.Fatal(err)
		}
		read = append(read, r)
	}
	return read
}

func TestRegressionsAreDistinguishedFromNoise(t *testing.T) {
	load := func(value, memcpy, spread float64) []Result {
		return []Result{throughputResult("load", "memcpy", value, memcpy, spread)}
	}
	runs := func(values ...float64) (all []Result) {
		for _, value := range values {
			all = append(all, load(value, 100, 0)...)
		}
		return all
	}
	train := func(value, fixed, memcpy float64) []Result {
		return append(load(memcpy, memcpy, 0), throughputResult("ddp", "a fixed batch", value, fixed, 0))
	}
	alone := func(value float64, unit string, memcpy float64) []Result {
		return append(load(memcpy, memcpy, 0), Result{Measure: "alone", Unit: unit, Value: value})
	}
	for _, c := range []struct {
		name          string
		before, after []Result
		worse         string
		factor        float64
	}{
		{"half the speed", runs(100), runs(50), "load", 0.5},
		{"a slower machine", runs(100), load(10, 10, 0), "", 0},
		{"a faster baseline", runs(100), load(110, 300, 0), "", 0},
		{"a noisy earlier run", load(100, 100, 0.6), runs(50), "", 0},
		{"a noisy later run", runs(100), load(50, 100, 0.6), "", 0},
		{"beyond the noise", load(100, 100, 0.45), load(50, 100, 0.45), "load", 0.5},
		{"one earlier run may be lucky", runs(100), runs(80), "", 0},
		{"three aren't", runs(101, 100, 102), runs(80), "load", 0.8},
		{"one earlier run was as slow", runs(100, 52, 100, 100, 100), runs(50), "", 0},
		{"one later run is as fast", runs(100), runs(50, 50, 98, 50, 50), "load", 0.5},
		{"two later runs are as fast", runs(100), runs(50, 97, 98, 50, 50), "", 0},
		{"all later runs are slow", runs(100), runs(48, 50, 20, 49, 47), "load", 0.49},
		{"runs differ more than the sides", runs(100), runs(30, 70, 32, 68, 50), "", 0},
		{"a slower trainer", train(95, 100, 100), train(9.5, 10, 100), "ddp", 0.1},
		{"a slower trainer, without other baselines", train(95, 100, 100)[1:], train(9.5, 10, 100)[1:], "ddp", 0.1},
		{"a trainer on a slower machine", train(95, 100, 100), train(9.5, 10, 10), "", 0},
		{"a trainer on a machine with faster memory", train(95, 100, 100), train(95, 100, 300), "", 0},
		{"a trainer that waits for data", train(100, 100, 100), train(25, 50, 25), "ddp", 0.5},
		{"a longer time", alone(10, "ms", 100), alone(20, "ms", 100), "alone", 0.5},
		{"a longer time on a slower machine", alone(10, "ms", 100), alone(20, "ms", 50), "", 0},
		{"more memory on a slower machine", alone(10, "MB", 100), alone(20, "MB", 50), "alone", 0.5},
		{"no memory", alone(10, "MB", 100), alone(0, "MB", 100), "", 0},
	} {
		worse, _ := Worse(roundTripResults(t, c.before), c.after)
		if c.worse == "" && worse != nil {
			t.Errorf("%s: %+v, want none", c.name, worse)
		}
		if c.worse != "" && (len(worse) != 1 || worse[0].After.Measure != c.worse || !approxEqual(worse[0].Factor, c.factor)) {
			t.Errorf("%s: %+v, want %s with a factor of %v", c.name, worse, c.worse, c.factor)
		}
	}
}

func TestRegressionCheckCountsRepeatedResultsOnce(t *testing.T) {
	shared := []Result{throughputResult("load", "memcpy", 1, 1, 0)}
	before := append(slices.Repeat(shared, 2), throughputResult("gone", "", 1, 0, 0))
	after := append(slices.Repeat(shared, 3), throughputResult("new", "", 1, 0, 0))
	if worse, compared := Worse(before, after); worse != nil || compared != 1 {
		t.Errorf("%v of %d are worse, want none of 1", worse, compared)
	}
}

// If a benchmark's baseline is also shardfeed code, a lower ratio alone is not a regression. The measured time must
// have increased.
func TestFasterInternalBaselineIsNotARegression(t *testing.T) {
	result := func(ms, ratio float64) []Result {
		return []Result{{Measure: "open", Unit: "ms", Value: ms, Ratio: ratio, Against: "the smallest"}}
	}
	for ms, want := range map[float64]int{9: 0, 20: 1} {
		if worse, _ := Worse(result(10, 1), result(ms, 0.5)); len(worse) != want {
			t.Errorf("from 10 to %v ms: got regressions %v, want %d", ms, worse, want)
		}
	}
}
