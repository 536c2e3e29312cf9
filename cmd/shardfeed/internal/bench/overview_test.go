package bench

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/bench"
)

func TestOverviewRunsTheBenchmarkOfEveryRow(t *testing.T) {
	configs := overviewConfigs(bench.Config{Peers: new(bench.Peers)})
	for _, row := range overviewRows {
		i := slices.IndexFunc(configs, func(c bench.Config) bool { return slices.Contains(c.Measures, row.measure) })
		if i < 0 {
			t.Fatalf("no benchmark measures %+v", row)
		}
		c := configs[i]
		if c.Workloads != nil && !slices.Contains(c.Workloads, row.workload) {
			t.Errorf("%+v: the workload is not among %q", row, c.Workloads)
		}
		if strings.Contains(row.title, "100M") && !c.Long {
			t.Errorf("%+v: the large sizes are not measured", row)
		}
		if hasPeers, wantsPeers := c.Peers != nil, row.stage != "pinned"; hasPeers != wantsPeers {
			t.Errorf("%+v: got peers %v, want %v", row, hasPeers, wantsPeers)
		}
		c.Peers = nil // they may not be installed
		requireNoError(t, c.Validate())
	}
}

func TestOverviewShowsFastestPeerAndMissingRows(t *testing.T) {
	tokens := func(peer string, speed float64) bench.Result {
		return bench.Result{
			Measure: "load/loader", Workload: "tokens", Unit: "samples/s",
			Value: 100, Against: peer, AgainstValue: speed, Ratio: 100 / speed, Spread: 0.05,
		}
	}
	var table strings.Builder
	requireNoError(t, printOverview(&table, []bench.Result{
		tokens("torch 2.0, 0 workers", 50), tokens("grain batched 1.0, 2 threads", 200), tokens("spdl 1.0, 1 thread", 25),
		{Measure: "reshuffle/first", Workload: "1000000 samples", Unit: "µs", Value: 50, Against: "torch 2.0, rank 0", AgainstValue: 2.5e6, Ratio: 5e4},
	}))
	for _, want := range []string{
		"| loader | Rows of 2,048 tokens | 100 samples/s | Grain, batched | 200 samples/s | 0.5× ±5 % |",
		"| sampler | First index, 1M samples | 50 µs | PyTorch | 2.5 s | 50k× ±0 % |",
		"| loader | JPEG images | not measured |",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks the row %q:\n%s", want, &table)
		}
	}
}

func TestMeasureKeepsResultsOfAllConfigs(t *testing.T) {
	first := bench.Config{Measures: []string{"reshuffle/first"}, Time: time.Millisecond, Dir: t.TempDir()}
	second := first
	second.Measures = []string{"reshuffle/memory"}
	results, err := new(options).measure(t.Context(), []bench.Config{first, second})
	requireNoError(t, err)
	var got []string
	for _, r := range results {
		got = append(got, r.Measure)
	}
	if want := slices.Concat(first.Measures, second.Measures); !slices.Equal(got, want) {
		t.Errorf("got results for %q, want %q", got, want)
	}
}
