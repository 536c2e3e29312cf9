package suite

import (
	"context"
	"math"
	"runtime"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring"
)

// A comparison describes an operation to benchmark, and the baseline to compare it with.
type comparison struct {
	workload, measure, baselineName string
	metric                          metric
	subject, baseline               op  // the measured operation and its baseline, which may be nil
	minReps                         int // minimum number of repetitions per round
}

// An op runs a benchmarked operation n times and returns the total cost, which may exclude setup and cleanup.
type op func(n int) (cost, error)

type cost struct {
	amount float64 // seconds, or bytes if memory is measured
	allocs float64 // allocations on the Go heap, by all goroutines
}

// timedOp returns an op that calls f, and measures its duration and heap allocations.
func timedOp(f func(n int) error) op {
	return func(n int) (cost, error) {
		w := startStopwatch()
		err := f(n)
		return w.stop(), err
	}
}

// repeat returns a function that calls step n times, stopping at the first error. The call overhead makes it
// unsuitable for operations that take only a few nanoseconds.
func repeat(step func() error) func(n int) error {
	return func(n int) (err error) {
		for i := 0; i < n && err == nil; i++ {
			err = step()
		}
		return err
	}
}

type stopwatch struct {
	allocs uint64
	begin  time.Time
}

func startStopwatch() stopwatch { return stopwatch{mallocs(), time.Now()} }

func (w stopwatch) stop() cost {
	seconds := time.Since(w.begin).Seconds()
	return cost{seconds, float64(mallocs() - w.allocs)}
}

// A metric converts the cost of one repetition (seconds or bytes) to the reported unit, such as samples/s.
type metric struct {
	unit    string
	convert func(amount float64) float64
}

// throughputMetric returns a metric that reports items per second, given the number of items processed per
// repetition.
func throughputMetric(items float64, unit string) metric {
	return metric{unit, func(s float64) float64 { return items / s }}
}

// timePerItem returns a metric that reports the time per item, given the number of items processed per repetition.
// unit must be a key of secondsPerUnit.
func timePerItem(items int, unit string) metric {
	seconds := secondsPerUnit[unit]
	return metric{unit, func(s float64) float64 { return s / float64(items) / seconds }}
}

// secondsPerUnit maps each time unit to its length in seconds.
var secondsPerUnit = map[string]float64{"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1}

// maxRounds is the maximum number of times that a comparison alternates between an operation and its baseline. Rounds
// are short, so that background load affects both equally.
const maxRounds = 25

// minWindowsTimeSlice keeps a measurement from falling between two ticks of Windows' clock, which can be 16 ms apart.
const minWindowsTimeSlice = 100 * time.Millisecond

// run alternates between measuring the operation and its baseline, for a total time of about budget. The result's
// Ratio is the median over all rounds.
//
// Without a baseline, Ratio is 0, and Spread describes the variability of the measured value.
func (c comparison) run(ctx context.Context, budget time.Duration) (Result, error) {
	r := Result{Workload: c.workload, Measure: c.measure, Unit: c.metric.unit, Against: c.baselineName}
	ops := []op{c.subject}
	if c.baseline != nil {
		ops = append(ops, c.baseline)
	}
	timeSlice := budget / maxRounds / time.Duration(len(ops))
	if runtime.GOOS == "windows" {
		timeSlice = max(timeSlice, minWindowsTimeSlice)
	}
	reps := make([]int, len(ops))
	for i, o := range ops {
		n, err := calibrate(ctx, o, timeSlice)
		if err != nil {
			return r, err
		}
		reps[i] = max(n, c.minReps)
	}
	var values [2][]float64
	var ratios, allocs []float64
	begin := time.Now()
	for k := 0; k < maxRounds && (k < 3 || time.Since(begin) < 2*budget); k++ {
		for i := range ops {
			i = (i + k) % len(ops) // alternate which operation runs first
			if ctx.Err() != nil {
				return r, context.Cause(ctx)
			}
			cost, err := ops[i](reps[i])
			if err != nil {
				return r, err
			}
			if i == 0 {
				allocs = append(allocs, cost.allocs/float64(reps[i]))
			}
			values[i] = append(values[i], c.metric.convert(max(cost.amount, 1e-9)/float64(reps[i])))
		}
		round := Result{Unit: r.Unit, Against: r.Against, Value: last(values[0]), AgainstValue: last(values[1])}
		if c.baseline == nil {
			round.Against, round.AgainstValue = "itself", values[0][0]
		}
		round.computeRatio()
		ratios = append(ratios, round.Ratio)
	}
	r.Value, r.AgainstValue, r.Allocs = measuring.Median(values[0]), measuring.Median(values[1]), measuring.Median(allocs)
	r.Ratio, r.Spread = measuring.Median(ratios), spread(ratios)
	if c.baseline == nil {
		r.Ratio = 0
	}
	return r, nil
}

// maxReps keeps the number of repetitions from overflowing if an operation's duration does not grow with it.
const maxReps = min(1<<40, math.MaxInt/100)

// calibrate warms up o, and returns the number of repetitions that fit in timeSlice, which is at least 1.
func calibrate(ctx context.Context, o op, timeSlice time.Duration) (int, error) {
	n, first := 1, time.Now()
	for {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		cold, begin := time.Since(first) < timeSlice, time.Now()
		if _, err := o(n); err != nil {
			return 0, err
		}
		scale := timeSlice.Seconds() / max(time.Since(begin).Seconds(), 1e-9)
		switch {
		case n >= maxReps:
			return n, nil
		case cold:
			n *= 2
		case scale < 2:
			return max(1, int(float64(n)*scale)), nil
		default:
			n *= int(min(scale, 100))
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

// spread returns half the interquartile range, relative to the median.
func spread(v []float64) float64 {
	m := measuring.Median(v)
	if m == 0 {
		return 0
	}
	return (measuring.Quantile(v, 0.75) - measuring.Quantile(v, 0.25)) / 2 / m
}
