package bench

import "strings"

// Change is a result in two runs.
type Change struct {
	Before, After Result
	// Factor tells how good After is, compared with Before: 0.5 means half as
	// good.
	Factor float64
}

// Worse returns the results that are worse than in an earlier run, beyond
// noise. compared is the number of results that both runs have, without growth
// rates.
//
// If both results have a ratio, Worse compares the ratios, because the machine
// may have been faster or less busy before. A ratio to our own code also falls
// if that code gets faster. Then both the ratio and the value must be worse.
// A value below a tenth of its target is never worse.
func Worse(before, after []Result) (worse []Change, compared int) {
	earlier := map[Result]Result{}
	for _, r := range before {
		earlier[key(r)] = r
	}
	for _, now := range after {
		was, ok := earlier[key(now)]
		if !ok || strings.HasPrefix(now.Unit, "growth") {
			continue
		}
		compared++
		if now.Against == Target && now.Value < now.AgainstValue/10 {
			continue // such as the CPU time of idle ranks, which is a few ticks or none
		}
		c := Change{was, now, now.Ratio / was.Ratio}
		values := Result{Value: now.Value, AgainstValue: was.Value, Unit: now.Unit, Against: "before"}
		if values.compare(); now.Ratio == 0 || was.Ratio == 0 {
			c.Factor = values.Ratio
		} else if now.Against == "the smallest" || now.Against == "decoding alone" {
			c.Factor = max(c.Factor, values.Ratio)
		}
		if c.Factor*(1+max(minNoise, 2*now.Spread)) < 1 {
			worse = append(worse, c)
		}
	}
	return worse, compared
}

// minNoise is the relative difference between two runs of the same program on
// an idle machine.
const minNoise = 0.1

// key returns the fields that identify a result in all runs.
func key(r Result) Result {
	return Result{Workload: r.Workload, Measure: r.Measure, Unit: r.Unit, Against: r.Against}
}
