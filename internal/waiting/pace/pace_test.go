package pace

import (
	"encoding/json"
	"os"
	"runtime"
	"testing"
	"time"
)

// Python's test_pace_rule.py reads the same file.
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
		t.Fatal(len(cases), err)
	}
	for _, c := range cases {
		r := Report{Start: time.Duration(c.Start * 1e9), Gaps: c.Gaps, Wait: c.Wait, Shortfall: c.Shortfall, Fetch: time.Duration(c.Fetch * 1e9), Computing: c.Computing}
		if _, got := Diagnose(r); got != c.Text {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestWorkersThatComputeStopAtTheCores(t *testing.T) {
	cores := runtime.GOMAXPROCS(0)
	p := New(Settings{Workers: cores, Depth: 2 * cores, Auto: true, Grows: true, Bytes: DefaultBytes})
	for i := range 50 * cores {
		took := time.Second * time.Duration(cores)
		p.meter.newer.add(times{cpu: took, watched: time.Second})
		p.Record(Step{First: i == 0, Work: time.Millisecond, Wait: time.Second, Took: took})
	}
	if cause, text := Diagnose(p.Report()); p.Workers() != cores || cause != Computing {
		t.Errorf("%d workers on %d cores: %s", p.Workers(), cores, text)
	}
}
