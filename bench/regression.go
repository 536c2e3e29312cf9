package bench

import (
	"slices"
	"strings"
)

// Change compares the same result in two runs.
type Change struct {
	Before, After Result
	// Factor is the performance of After relative to Before: 0.5 means half as
	// good.
	Factor float64
}

// Worse returns the results that have regressed from before to after by more than the measurement noise.
// compared is the number of results present in both, excluding growth rates.
//
// To rule out a slower machine, a regression requires that both the value and its ratio to the baseline
// are worse. However, a baseline that runs shardfeed's own code can slow down together with the value.
// For such results, and for speeds without a baseline, Worse also estimates the machine's speed from the
// other baselines, such as memcpy. A value below a tenth of its target never counts as a regression.
//
// before and after may each contain the same result from several runs. In that case, the best run in after
// is ignored, because a shared machine is occasionally faster than usual. Every remaining run must be worse
// than every run in before, and the Change contains the closest pair. That pair must differ by more than the
// noise: twice the Spread of either side, or twice the spread between that side's runs. The threshold is
// at least 10%, or 40% if before has fewer than three runs, since those may have been unusually fast.
func Worse(before, after []Result) (worse []Change, compared int) {
	earlier, later := byKey(before), byKey(after)
	machine := machineFactor(earlier, later)
	for _, r := range after {
		was, now := earlier[key(r)], later[key(r)]
		delete(later, key(r))
		if was == nil || now == nil || strings.HasPrefix(r.Unit, "growth") {
			continue
		}
		compared++
		least := minNoise
		if len(was) < enoughRuns {
			least = unknownNoise
		}
		c := closest(was, now, machine)
		if len(now) > 1 {
			best := slices.Index(now, c.After)
			now = slices.Delete(now, best, best+1)
			c = closest(was, now, machine)
		}
		if c.Factor*(1+max(least, noise(was), noise(now))) < 1 {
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
func noise(runs []Result) float64 {
	within := median(each(runs, func(r Result) float64 { return r.Spread }))
	between := spread(each(runs, func(r Result) float64 { return r.Value }))
	return 2 * max(within, between)
}

// mostFavorableChange compares every run in before with every run in after, and returns the pair with the highest
// Change.Factor.
func closest(before, after []Result, machine float64) (best Change) {
	best.Factor = -1
	for _, was := range before {
		for _, now := range after {
			if f := factor(was, now, machine); f > best.Factor {
				best = Change{was, now, f}
			}
		}
	}
	return best
}

// changeFactor returns the performance of after relative to before, where values below 1 indicate a regression.
// machineFactor is the relative speed of the machine, as returned by machineSpeedup.
func factor(was, now Result, machine float64) float64 {
	if now.Against == Target && now.Value < now.AgainstValue/10 {
		return 1 // too small to compare; idle ranks, for example, use a few CPU ticks or none
	}
	value := gain(was.Value, now.Value, now.Unit)
	adjusted := value
	if isSpeed(now.Unit) {
		adjusted /= machine
	}
	switch {
	case was.Ratio == 0 || now.Ratio == 0:
		return max(value, adjusted)
	case hasOwnBaseline(now):
		return max(value, min(adjusted, now.Ratio/was.Ratio))
	}
	return max(value, now.Ratio/was.Ratio)
}

// improvement returns the factor by which the value after is better than the value before. unit determines whether
// higher or lower values are better.
func gain(was, now float64, unit string) float64 {
	divisor := now
	if higherIsBetter(unit) {
		divisor = was
	}
	if was == now || divisor == 0 {
		return 1
	}
	r := Result{Value: now, AgainstValue: was, Unit: unit, Against: "before"}
	r.compare()
	return r.Ratio
}

// machineSpeedup estimates the machine's speed in the later runs relative to the earlier runs. It returns the median
// speedup of the baselines that do not depend on shardfeed's code, or 1 if there are none.
func machineFactor(earlier, later map[Result][]Result) float64 {
	baseline := func(r Result) float64 { return r.AgainstValue }
	var gains []float64
	for k, now := range later {
		hasMeasuredBaseline := k.Against != "" && k.Against != Target
		hasIndependentBaseline := hasMeasuredBaseline && !hasOwnBaseline(k)
		if !hasIndependentBaseline || !isSpeed(k.Unit) {
			continue
		}
		was, is := median(each(earlier[k], baseline)), median(each(now, baseline))
		if was > 0 && is > 0 {
			gains = append(gains, gain(was, is, k.Unit))
		}
	}
	if gains == nil {
		return 1
	}
	return median(gains)
}

// baselineUsesShardfeed reports whether the baseline of r runs shardfeed's code, and so can regress along with it.
func hasOwnBaseline(r Result) bool {
	return slices.Contains([]string{"a fixed batch", "a tenth of it", "an empty program", "decoding alone", "the smallest"}, r.Against)
}

// dependsOnMachineSpeed reports whether unit measures throughput or time.
func isSpeed(unit string) bool { return higherIsBetter(unit) || secondsIn[unit] > 0 }

// resultKey returns a copy of r with only the fields that identify the benchmark, for use as a map key.
func key(r Result) Result {
	return Result{Workload: r.Workload, Measure: r.Measure, Unit: r.Unit, Against: r.Against}
}

// groupByKey groups together the results from different runs of the same benchmark.
func byKey(results []Result) map[Result][]Result {
	runs := map[Result][]Result{}
	for _, r := range results {
		runs[key(r)] = append(runs[key(r)], r)
	}
	return runs
}

// fieldValues calls field on each element of runs, and returns the values.
func each(runs []Result, field func(Result) float64) (values []float64) {
	for _, r := range runs {
		values = append(values, field(r))
	}
	return values
}
