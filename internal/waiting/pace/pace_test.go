package pace

import (
	"encoding/json"
	"math"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Diagnose returns the expected explanation of data stalls for each report in testdata/causes.json. test_pace_rule.py
// checks the Python implementation against the same file.
func TestDiagnose(t *testing.T) {
	text, err := os.ReadFile("testdata/causes.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases []struct {
		Start, Gaps, Wait, Shortfall, Fetch, Computing float64
		Text                                           string
	}
	if err := json.Unmarshal(text, &cases); err != nil || len(cases) == 0 {
		t.Fatalf("loaded %d cases (error: %v)", len(cases), err)
	}
	for _, c := range cases {
		r := Report{Start: time.Duration(c.Start * 1e9), Gaps: c.Gaps, Wait: c.Wait, Shortfall: c.Shortfall, Fetch: time.Duration(c.Fetch * 1e9), Computing: c.Computing}
		if _, got := Diagnose(r); got != c.Text {
			t.Errorf("Diagnose(%+v) = %q, want %q", r, got, c.Text)
		}
	}
}

func TestCPUBoundWorkersAreCappedAtCoreCount(t *testing.T) {
	cores := runtime.GOMAXPROCS(0)
	p := New(Settings{Workers: cores, Depth: 2 * cores, Auto: true, Grows: true, Bytes: DefaultBytes})
	for i := range 50 * cores {
		took := time.Second * time.Duration(cores)
		p.meter.newer.add(stepTimes{cpu: took, sampledWait: time.Second})
		p.Record(Step{First: i == 0, Work: time.Millisecond, Wait: time.Second, Took: took, Planned: math.MaxInt})
	}
	if cause, text := Diagnose(p.Report()); p.Workers() != cores || cause != Computing {
		t.Errorf("%d workers on %d cores: %s", p.Workers(), cores, text)
	}
}

// The automatic worker count follows the expected sequence for each simulated workload in testdata/traces.json.
// test_pace_rule.py checks the Python implementation against the same file.
//
// Loading a batch takes Took + Each*max(0, workers-Served) seconds. Every training step computes for 50 ms and waits
// at least Source seconds for data. There are 4 cores and at most 32 workers. A computing worker waits for a core half
// as long as it runs.
func TestWorkerTuningOnSimulatedWorkloads(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	defer func() { measureContention = cpuContention }()
	measureContention = func() float64 { return 1.5 }
	text, err := os.ReadFile("testdata/traces.json")
	if err != nil {
		t.Fatal(err)
	}
	var traces []struct {
		Name   string
		Phases []struct {
			Steps                      int
			Took, Each, Served, Source float64
			Computes                   bool
		}
		Workers []int
	}
	if err := json.Unmarshal(text, &traces); err != nil || len(traces) == 0 {
		t.Fatalf("loaded %d traces (error: %v)", len(traces), err)
	}
	for _, trace := range traces {
		p := New(Settings{Workers: 2, Depth: 32, Auto: true})
		var got []int
		for _, phase := range trace.Phases {
			for range phase.Steps {
				workers := float64(p.Workers())
				took := phase.Took + phase.Each*max(0, workers-phase.Served)
				wait := time.Duration(1e9 * max(phase.Source, took/workers-0.05))
				watch := stepTimes{sampledWait: wait}
				if phase.Computes {
					watch.cpu = wait * time.Duration(workers)
				}
				p.meter.newer.add(watch)
				p.Record(Step{First: got == nil, Work: 50 * time.Millisecond, Wait: wait, Took: time.Duration(1e9 * took), Planned: math.MaxInt})
				got = append(got, p.Workers())
			}
		}
		if got = slices.Compact(got); !slices.Equal(got, trace.Workers) {
			t.Errorf("%s: the workers are %v, want %v", trace.Name, got, trace.Workers)
		}
	}
}
