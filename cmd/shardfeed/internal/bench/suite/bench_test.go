package suite

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
)

var longSizes = flag.Bool("long-sizes", false, "run the scale benchmarks with larger sizes too, which takes several minutes")

// Benchmark runs the measurements of "shardfeed bench" as Go benchmarks, for profiling and for benchstat. It also runs
// startMeasures and scaleMeasures, which the command doesn't have.
//
// Sub-benchmarks are named WORKLOAD/MEASURE/CASE/SYSTEM, where SYSTEM is shardfeed or a baseline such as memcpy. The
// generated data is kept for later runs, and shared with "shardfeed bench".
func Benchmark(b *testing.B) {
	c := Config{Seed: 1, Long: *longSizes}
	var err error
	if flag.Lookup("test.benchtime").Value.String() == "1x" { // only check that everything runs
		shrinkBenchmarkSizes()
		c.Rows, c.Dir = 100, b.TempDir()
	} else {
		c.Program = os.Args[:1]
		if c.Dir, err = workload.Dir(); err != nil {
			b.Fatal(err)
		}
	}
	work, err := c.plan()
	if err != nil {
		b.Fatal(err)
	}
	for len(work) > 0 {
		first := work[0]
		if first.data == nil {
			b.Run(first.measure.name, func(b *testing.B) { first.benchmark(b, c, nil) })
			work = work[1:]
			continue
		}
		var same []job
		for len(work) > 0 && work[0].data != nil && work[0].data.Name == first.data.Name {
			same, work = append(same, work[0]), work[1:]
		}
		b.Run(first.data.Name, func(b *testing.B) {
			d, err := first.data.Make(b.Context(), c.Dir, c.Seed)
			if err != nil {
				b.Fatal(err)
			}
			for _, j := range same {
				b.Run(j.measure.name, func(b *testing.B) { j.benchmark(b, c, d) })
			}
		})
	}
}

// benchmark runs each of the job's comparisons as sub-benchmarks of b: one for shardfeed, and one for the baseline if
// there is one.
func (j job) benchmark(b *testing.B, c Config, d *workload.Data) {
	err := j.measure.run(b.Context(), c, d, func(one comparison) error {
		measure := func(name string, run op) {
			b.Run(one.workload+"/"+name, func(b *testing.B) {
				b.ReportAllocs()
				spent, err := run(b.N)
				if err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(one.metric.convert(spent.amount/float64(b.N)), strings.ReplaceAll(one.metric.unit, " ", "-"))
			})
		}
		measure("shardfeed", one.subject)
		if one.baseline != nil {
			measure(one.baselineName, one.baseline)
		}
		return nil
	})
	if err != nil {
		b.Error(err)
	}
}
