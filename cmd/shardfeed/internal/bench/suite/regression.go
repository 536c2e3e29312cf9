package suite

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

// Change compares the same result in two runs.
type Change struct {
	Before, After Result
	// Factor is the performance of After relative to Before: 0.5 means half as
	// good.
	Factor float64
}

// Worse returns the results that have regressed from before to after by more than the measurement noise.
// compared is the number of results present in both.
//
// To rule out a slower machine, a regression requires that both the value and its ratio to the baseline
// are worse. However, a baseline that runs shardfeed's own code can slow down together with the value.
// For such results, and for speeds without a baseline, Worse also estimates the machine's speed from the
// other baselines, such as memcpy.
//
// before and after may each contain the same result from several runs. In that case, the best run in after
// is ignored, because a shared machine is occasionally faster than usual. Every remaining run must be worse
// than every run in before, and the Change contains the closest pair. That pair must differ by more than the
// noise: twice the Spread of either side, or twice the spread between that side's runs. The threshold is
// at least 10%, or 40% if before has fewer than three runs, since those may have been unusually fast.
func Worse(before, after []Result) (worse []Change, compared int) {
	earlier, later := groupByKey(before), groupByKey(after)
	machine := machineSpeedup(earlier, later)
	for _, r := range after {
		oldRuns, newRuns := earlier[resultKey(r)], later[resultKey(r)]
		delete(later, resultKey(r))
		if oldRuns == nil || newRuns == nil {
			continue
		}
		compared++
		noiseFloor := minNoise
		if len(oldRuns) < enoughRuns {
			noiseFloor = unknownNoise
		}
		c := mostFavorableChange(oldRuns, newRuns, machine)
		if len(newRuns) > 1 {
			best := slices.Index(newRuns, c.After)
			newRuns = slices.Delete(newRuns, best, best+1)
			c = mostFavorableChange(oldRuns, newRuns, machine)
		}
		if c.Factor*(1+max(noiseFloor, estimateNoise(oldRuns), estimateNoise(newRuns))) < 1 {
			worse = append(worse, c)
		}
	}
	return worse, compared
}

// Worse always attributes relative differences below these thresholds to noise.
const (
	minNoise     = 0.1
	unknownNoise = 0.4 // used with fewer than enoughRuns runs; 1.4x is geometrically halfway to 2x
	enoughRuns   = 3
)

// estimateNoise returns the relative noise of a benchmark result: twice its spread within a run or between runs,
// whichever is larger.
func estimateNoise(runs []Result) float64 {
	within := measuring.Median(fieldValues(runs, func(r Result) float64 { return r.Spread }))
	between := spread(fieldValues(runs, func(r Result) float64 { return r.Value }))
	return 2 * max(within, between)
}

// mostFavorableChange compares every run in before with every run in after, and returns the pair with the highest
// Change.Factor.
func mostFavorableChange(before, after []Result, machineFactor float64) (best Change) {
	best.Factor = -1
	for _, was := range before {
		for _, now := range after {
			if f := changeFactor(was, now, machineFactor); f > best.Factor {
				best = Change{was, now, f}
			}
		}
	}
	return best
}

// changeFactor returns the performance of after relative to before, where values below 1 indicate a regression.
// machineFactor is the relative speed of the machine, as returned by machineSpeedup.
func changeFactor(before, after Result, machineFactor float64) float64 {
	value := improvement(before.Value, after.Value, after.Unit)
	adjusted := value
	if dependsOnMachineSpeed(after.Unit) {
		adjusted /= machineFactor
	}
	switch {
	case before.Ratio == 0 || after.Ratio == 0:
		return max(value, adjusted)
	case baselineUsesShardfeed(after):
		return max(value, min(adjusted, after.Ratio/before.Ratio))
	}
	return max(value, after.Ratio/before.Ratio)
}

// improvement returns the factor by which the value after is better than the value before. unit determines whether
// higher or lower values are better.
func improvement(before, after float64, unit string) float64 {
	divisor := after
	if higherIsBetter(unit) {
		divisor = before
	}
	if before == after || divisor == 0 {
		return 1
	}
	r := Result{Value: after, AgainstValue: before, Unit: unit, Against: "before"}
	r.computeRatio()
	return r.Ratio
}

// machineSpeedup estimates the machine's speed in the later runs relative to the earlier runs. It returns the median
// speedup of the baselines that do not depend on shardfeed's code, or 1 if there are none.
func machineSpeedup(earlier, later map[Result][]Result) float64 {
	baseline := func(r Result) float64 { return r.AgainstValue }
	var gains []float64
	for k, runs := range later {
		hasIndependentBaseline := k.Against != "" && !baselineUsesShardfeed(k)
		if !hasIndependentBaseline || !dependsOnMachineSpeed(k.Unit) {
			continue
		}
		before, after := measuring.Median(fieldValues(earlier[k], baseline)), measuring.Median(fieldValues(runs, baseline))
		if before > 0 && after > 0 {
			gains = append(gains, improvement(before, after, k.Unit))
		}
	}
	if gains == nil {
		return 1
	}
	return measuring.Median(gains)
}

// baselineUsesShardfeed reports whether the baseline of r runs shardfeed's code, and so can regress along with it.
func baselineUsesShardfeed(r Result) bool {
	return slices.Contains([]string{"a fixed batch", "a tenth of it", "an empty program", "decoding alone", "the smallest"}, r.Against)
}

// dependsOnMachineSpeed reports whether unit measures throughput or time.
func dependsOnMachineSpeed(unit string) bool { return higherIsBetter(unit) || secondsPerUnit[unit] > 0 }

// resultKey returns a copy of r with only the fields that identify the benchmark, for use as a map key.
func resultKey(r Result) Result {
	return Result{Workload: r.Workload, Measure: r.Measure, Unit: r.Unit, Against: r.Against}
}

// groupByKey groups together the results from different runs of the same benchmark.
func groupByKey(results []Result) map[Result][]Result {
	runs := map[Result][]Result{}
	for _, r := range results {
		runs[resultKey(r)] = append(runs[resultKey(r)], r)
	}
	return runs
}

// fieldValues calls field on each element of runs, and returns the values.
func fieldValues(runs []Result, field func(Result) float64) (values []float64) {
	for _, r := range runs {
		values = append(values, field(r))
	}
	return values
}
