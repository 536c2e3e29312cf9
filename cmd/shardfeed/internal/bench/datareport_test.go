package bench

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/bench"
)

func TestReportRecommendsFastestSetting(t *testing.T) {
	given := bench.Speed{Workers: 2, Prefetch: 32, SamplesPerSecond: 1000}
	best := bench.Speed{Workers: 4, Prefetch: 32, SamplesPerSecond: 1500, MedianWait: 1250 * time.Microsecond}
	best.Stats.Wait = time.Second
	best.Stats.Decode = time.Second
	first := given
	first.Stats.Wait = time.Second
	first.Stats.Download = time.Second
	report := bench.Report{FirstBatch: 2 * time.Second, FirstPass: first, Settings: []bench.Speed{given, best}, Best: best}
	var out bytes.Buffer
	err := newDataResult(Command(), "photos\x1b", 64, 0, report).write(&out, false)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{
		`photos\x1b, in batches of 64 First batch after 2 s`,
		"use this 4 32 1500 0 B 1.25 ms",
		"Bottleneck of the first epoch: download.",
		"Bottleneck after the first epoch: decode.",
		"Use --workers 4 --prefetch 32: 1.50 times as fast",
		"pipeline.Config{Workers: 4, Prefetch: 32}",
		"num_workers=4, prefetch_factor=8",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}

func TestReportShowsCPUTimeAndCores(t *testing.T) {
	given := bench.Speed{Workers: 2, Prefetch: 32, SamplesPerSecond: 1000, Busy: 1, CPUPerSample: 33 * time.Nanosecond, Cores: 0.0676}
	best := given
	best.Workers = 1
	report := bench.Report{FirstPass: given, Settings: []bench.Speed{given, best}, Best: best}
	result := newDataResult(Command(), "clicks", 4096, 2*time.Millisecond, report)
	var out bytes.Buffer
	requireNoError(t, result.write(&out, false))
	requireNoError(t, result.write(&out, true))
	for _, want := range []string{
		" 33 ns ", "needs 0.07 cores for each rank", "Use --workers 1 --prefetch 32: more workers were no faster.",
		`"cpu_seconds_per_sample":3.3e-8,"cores":0.0676`,
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}
