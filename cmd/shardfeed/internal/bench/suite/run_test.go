package suite

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/measuring/child"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// TestMain runs the tests, or acts as a rank if a benchmark started the test binary as a subprocess.
func TestMain(m *testing.M) {
	launch.Init()
	if child.HasTask() {
		shrinkBenchmarkSizes()
		if err := runSubprocess(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	measures = slices.Concat(measures, startMeasures, scaleMeasures)
	os.Exit(m.Run())
}

func runSubprocess(ctx context.Context) error {
	if t, err := child.ReadTask[task](); err == nil && t.File == "" {
		return t.runLaunched(ctx)
	}
	return Rank(ctx)
}

// shrinkBenchmarkSizes reduces the benchmarks' problem sizes, so that tests finish quickly.
func shrinkBenchmarkSizes() { orderLen, vectorSizes = 1000, vectorSizes[:4] }

// Every benchmark produces valid results on a small version of each workload that it supports. Run also verifies
// every byte of each workload.
func TestAllBenchmarksProduceValidResults(t *testing.T) {
	long.Test(t)
	if testing.Short() {
		t.Skip("it takes half a minute")
	}
	defer func(n int, sizes []int) { orderLen, vectorSizes = n, sizes }(orderLen, vectorSizes)
	shrinkBenchmarkSizes()
	c := Config{Time: time.Millisecond, Dir: t.TempDir(), Rows: 100, Seed: 7, Program: []string{os.Args[0]}}
	taken := map[string]bool{}
	measure := func(c Config) {
		for r, err := range c.Run(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			of, _, _ := strings.Cut(r.Workload, ",")
			taken[r.Measure], taken[r.Measure+" "+of] = true, true
			checkResultIsValid(t, r)
		}
	}
	alone := c
	for _, m := range measures {
		if m.workload == noWorkload {
			alone.Measures = append(alone.Measures, m.name)
		}
	}
	measure(alone)
	for _, w := range workload.All() {
		c.Workloads = append(c.Workloads, w.Name)
	}
	measure(c)
	for _, m := range measures {
		if m.name == "scale/cold" && !canDropCache || m.name == "start/launch" && !c.canRunRanksAsProcesses() {
			continue
		}
		if !taken[m.name] {
			t.Errorf("%s was not measured", m.name)
		}
		for _, w := range c.Workloads {
			if m.workload == everyWorkload && !taken[m.name+" "+w] {
				t.Errorf("%s was not measured on %s", m.name, w)
			}
		}
	}
}

func checkResultIsValid(t *testing.T, r Result) {
	t.Helper()
	good := func(v float64) bool { return v > 0 && !math.IsInf(v, 0) }
	switch {
	case r.Workload == "" || r.Unit == "" || r.Allocs < 0 || r.Spread < 0:
		t.Errorf("missing or negative field: %+v", r)
	case !good(r.Value), r.Against != "" && !(good(r.AgainstValue) && good(r.Ratio)):
		t.Errorf("invalid values: %+v", r)
	}
}

func TestPlanSelectsRequestedBenchmarks(t *testing.T) {
	for _, c := range []struct {
		workloads, measures []string
		want                string // the jobs, or the error
	}{
		{[]string{"mnist"}, []string{"wait", "ddp", "loop"}, "mnist: wait, mnist: ddp, loop"},
		{nil, []string{"ddp", "loop"}, "mnist: ddp, loop"},
		{[]string{"tokens", "image"}, []string{"load"}, "image: load/gather, image: load/loader, image: load/device, tokens: load/gather, tokens: load/loader, tokens: load/device"},
		{[]string{"cifar"}, nil, `bench: unknown workload "cifar"; valid workloads are image, `},
		{nil, []string{"loa"}, `bench: unknown measure "loa"; valid measures are load/gather, `},
		{[]string{"image"}, []string{"ddp"}, "bench: none of the selected measures supports"},
	} {
		work, err := Config{Workloads: c.workloads, Measures: c.measures}.plan()
		var got []string
		for _, j := range work {
			got = append(got, j.String())
		}
		if err != nil {
			got = []string{err.Error()}
		}
		if all := strings.Join(got, ", "); all != c.want && (err == nil || !strings.HasPrefix(all, c.want)) {
			t.Errorf("%v on %v: %s, want %s", c.measures, c.workloads, all, c.want)
		}
	}
}

// A caller can break out of the loop over Run's results. Run must then free all buffers, or closing its pools and
// devices would fail.
func TestRunAllowsEarlyBreak(t *testing.T) {
	c := Config{Time: time.Millisecond, Dir: t.TempDir(), Rows: 300, Workloads: []string{"mnist"}}
	n := 0
	for _, err := range c.Run(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		n++
		break
	}
	if n != 1 {
		t.Errorf("got %d results, want 1", n)
	}
}

func TestRunStopsOnCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c := Config{Time: time.Hour, Measures: []string{"loop"}, Progress: func(int, int) { cancel() }}
	var last error
	for _, err := range c.Run(ctx) {
		last = err
	}
	if last == nil || !strings.Contains(last.Error(), "canceled") {
		t.Errorf("error %v, want that the context was canceled", last)
	}
}
