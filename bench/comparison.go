package bench

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// comparison measures an operation and its baseline.
type comparison struct {
	workload, measure, against string
	metric                     metric
	value, baseline            op  // baseline may be nil
	minTimes                   int // least number of repetitions in a turn

	// If the comparison is part of a series, size is the number of things that
	// noun names, such as 10 shards.
	size int
	noun string

	result *Result // replaces all other fields, if it was measured only once
}

// compareOnce passes on results that were measured once, and not in turns.
func compareOnce(compare func(comparison) error, results ...Result) error {
	for _, r := range results {
		if err := compare(comparison{result: &r}); err != nil {
			return err
		}
	}
	return nil
}

// op repeats an operation n times and returns the total cost. It may leave out
// the cost of setup and cleanup.
type op func(n int) (cost, error)

type cost struct {
	amount float64 // seconds, or bytes if memory is measured
	allocs float64 // allocations on the Go heap, by all goroutines
}

// timed returns an op that calls f and measures its cost.
func timed(f func(n int) error) op {
	return func(n int) (cost, error) {
		w := startWatch()
		err := f(n)
		return w.stop(), err
	}
}

// repeat returns a function that calls step n times. Work of a few nanoseconds needs its own loop.
func repeat(step func() error) func(n int) error {
	return func(n int) (err error) {
		for i := 0; i < n && err == nil; i++ {
			err = step()
		}
		return err
	}
}

// summed returns an op whose repetitions measure their own cost.
func summed(step func() (cost, error)) op {
	return func(n int) (spent cost, err error) {
		err = repeat(func() error {
			one, err := step()
			spent = cost{spent.amount + one.amount, spent.allocs + one.allocs}
			return err
		})(n)
		return spent, err
	}
}

type stopwatch struct {
	allocs uint64
	begin  time.Time
}

func startWatch() stopwatch { return stopwatch{mallocs(), time.Now()} }

func (w stopwatch) stop() cost {
	seconds := time.Since(w.begin).Seconds()
	return cost{seconds, float64(mallocs() - w.allocs)}
}

// metric converts the cost of one repetition to a value in some unit.
type metric struct {
	unit  string
	value func(amount float64) float64
}

// perSecond returns a metric for the speed of repetitions that process this
// number of things.
func perSecond(things float64, unit string) metric {
	return metric{unit, func(s float64) float64 { return things / s }}
}

// timeEach returns a metric for the time per thing, if a repetition processes
// this number of things.
func timeEach(things int, unit string) metric {
	seconds := secondsIn[unit]
	return metric{unit, func(s float64) float64 { return s / float64(things) / seconds }}
}

// secondsIn has the length of each unit of time.
var secondsIn = map[string]float64{"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1}

// rounds is how often value and baseline take turns. The turns are short, so
// that a busy machine slows both.
const rounds = 25

// run measures value and baseline in turns, for about the duration budget. The
// ratio in the result is the median over all rounds.
//
// Without a baseline, Ratio is 0, and Spread is the variation of the value.
func (c comparison) run(ctx context.Context, budget time.Duration) (Result, error) {
	if c.result != nil {
		c.result.compare()
		return *c.result, nil
	}
	switch c.size {
	case 0:
	case 1:
		c.workload += ", 1 " + strings.TrimSuffix(c.noun, "s")
	default:
		c.workload += fmt.Sprintf(", %d %s", c.size, c.noun)
	}
	r := Result{Workload: c.workload, Measure: c.measure, Unit: c.metric.unit, Against: c.against}
	ops := []op{c.value}
	if c.baseline != nil {
		ops = append(ops, c.baseline)
	}
	slice := budget / rounds / time.Duration(len(ops))
	times := make([]int, len(ops))
	for i, o := range ops {
		n, err := repetitions(ctx, o, slice)
		if err != nil {
			return r, err
		}
		times[i] = max(n, c.minTimes)
	}
	var values [2][]float64
	var ratios, allocs []float64
	begin := time.Now()
	for k := 0; k < rounds && (k < 3 || time.Since(begin) < 2*budget); k++ {
		for i := range ops {
			i = (i + k) % len(ops) // take turns at being first
			if ctx.Err() != nil {
				return r, context.Cause(ctx)
			}
			cost, err := ops[i](times[i])
			if err != nil {
				return r, err
			}
			if i == 0 {
				allocs = append(allocs, cost.allocs/float64(times[i]))
			}
			values[i] = append(values[i], c.metric.value(max(cost.amount, 1e-9)/float64(times[i])))
		}
		one := Result{Unit: r.Unit, Against: r.Against, Value: last(values[0]), AgainstValue: last(values[1])}
		if c.baseline == nil {
			one.Against, one.AgainstValue = "itself", values[0][0]
		}
		one.compare()
		ratios = append(ratios, one.Ratio)
	}
	r.Value, r.AgainstValue, r.Allocs = median(values[0]), median(values[1]), median(allocs)
	r.Ratio, r.Spread = median(ratios), spread(ratios)
	if c.baseline == nil {
		r.Ratio = 0
	}
	return r, nil
}

// repetitions warms o up and returns how many repetitions fit into the time
// slice, at least 1.
func repetitions(ctx context.Context, o op, slice time.Duration) (int, error) {
	n, first := 1, time.Now()
	for {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		cold, begin := time.Since(first) < slice, time.Now()
		if _, err := o(n); err != nil {
			return 0, err
		}
		fits := slice.Seconds() / max(time.Since(begin).Seconds(), 1e-9)
		switch {
		case cold:
			n *= 2
		case fits < 2:
			return max(1, int(float64(n)*fits)), nil
		default:
			n *= int(min(fits, 100))
		}
	}
}

func mallocs() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Mallocs
}

func last(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	return v[len(v)-1]
}

func median(v []float64) float64 { return quantile(v, 0.5) }

// spread returns half the interquartile range, relative to the median.
func spread(v []float64) float64 {
	m := median(v)
	if m == 0 {
		return 0
	}
	return (quantile(v, 0.75) - quantile(v, 0.25)) / 2 / m
}

// quantile returns 0 if v is empty.
func quantile(v []float64, q float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Sorted(slices.Values(v))
	at := q * float64(len(v)-1)
	below := int(at)
	above := min(below+1, len(v)-1)
	return v[below] + (v[above]-v[below])*(at-float64(below))
}
