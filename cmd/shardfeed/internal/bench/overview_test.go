package bench

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// allOverviewRows returns the table's rows, and a row for each result that a note quotes.
func allOverviewRows() []overviewRow {
	rows := slices.Clone(overviewRows)
	for _, note := range overviewNotes {
		for _, workload := range note.workloads {
			rows = append(rows, overviewRow{title: note.subject, measure: note.measure, workload: workload})
		}
	}
	return rows
}

func TestOverviewRunsTheBenchmarkOfEveryRow(t *testing.T) {
	configs := overviewConfigs(suite.Config{Peers: new(suite.Peers)})
	for _, row := range allOverviewRows() {
		i := slices.IndexFunc(configs, func(c suite.Config) bool { return slices.Contains(c.Measures, row.measure) })
		if i < 0 {
			t.Fatalf("no benchmark measures %+v", row)
		}
		c := configs[i]
		if c.Workloads != nil && !slices.Contains(c.Workloads, row.workload) {
			t.Errorf("%+v: the workload is not among %q", row, c.Workloads)
		}
		if row.workload == "100000000 samples" && !c.Long {
			t.Errorf("%+v: the large sizes are not measured", row)
		}
		if hasPeers, wantsPeers := c.Peers != nil, row.measure != "wait"; hasPeers != wantsPeers {
			t.Errorf("%+v: got peers %v, want %v", row, hasPeers, wantsPeers)
		}
		c.Peers = nil // they may not be installed
		requireNoError(t, c.Validate())
	}
}

func TestOverviewShowsFastestPeerAndMissingRows(t *testing.T) {
	tokens := func(peer string, speed float64) suite.Result {
		return suite.Result{
			Measure: "load/loader", Workload: "tokens", Unit: "samples/s",
			Value: 100, Against: peer, AgainstValue: speed, Ratio: 100 / speed, Spread: 0.05,
		}
	}
	var table strings.Builder
	requireNoError(t, printOverview(&table, []suite.Result{
		tokens("torch 2.0, 0 workers", 50), tokens("grain batched 1.0, 2 threads", 200), tokens("spdl 1.0, 1 thread", 25),
		{Measure: "reshuffle/first", Workload: "1000000 samples", Unit: "µs", Value: 50, Against: "torch 2.0, rank 0", AgainstValue: 2.5e4},
		{Measure: "reshuffle/first", Workload: "100000000 samples", Unit: "µs", Value: 51, Against: "torch 2.0, rank 0", AgainstValue: 2.5e6},
		{Measure: "reshuffle/epoch", Workload: "1000000 samples", Unit: "ms", Value: 1, Against: "torch 2.0, rank 0", AgainstValue: 2000, Ratio: 2000},
	}))
	for _, want := range []string{
		"| loader | Rows of 2,048 tokens | 100 samples/s | Grain, batched | 200 samples/s | 0.50× ±5 % |",
		"| sampler | A rank's epoch, 1M samples | 1 ms | PyTorch | 2 s | no ratio |",
		"(50 µs for 1M samples, 51 µs for 100M), and grows with the dataset in PyTorch (25 ms and 2.5 s).",
		"The feeder was not measured.",
		"| loader | JPEG images | not measured |",
	} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table lacks the row %q:\n%s", want, &table)
		}
	}
}

func TestOverviewComparesBestRankCounts(t *testing.T) {
	for want, speeds := range map[string][4]float64{ // shardfeed and PyTorch on 1 rank, and then on 2 ranks
		"| 120 samples/s | PyTorch, 1 rank | 80 samples/s | 1.5× |":    {70, 80, 120, 30},
		"| 100 samples/s | PyTorch, 2 ranks | 200 samples/s | 0.50× |": {100, 80, 90, 200},
	} {
		var table strings.Builder
		requireNoError(t, printOverview(&table, []suite.Result{
			{Measure: "ddp", Workload: "mnist, 1 rank", Unit: "samples/s", Value: speeds[0], Against: "torch 2.0, 2 threads", AgainstValue: speeds[1]},
			{Measure: "ddp", Workload: "mnist, 2 ranks", Unit: "samples/s", Value: speeds[2], Against: "torch 2.0, 1 thread", AgainstValue: speeds[3]},
		}))
		if !strings.Contains(table.String(), "best of 1 and 2 ranks "+want) {
			t.Errorf("the table lacks the cells %q:\n%s", want, &table)
		}
	}
}

func TestOverviewShowsPyTorchOnceIfItIsFastest(t *testing.T) {
	for spdlRatio, wantRows := range map[float64]int{2: 2, 4: 1} {
		var table strings.Builder
		requireNoError(t, printOverview(&table, []suite.Result{
			{Measure: "load/loader", Workload: "jpeg", Against: "torch 2.0, 2 workers", Ratio: 3},
			{Measure: "load/loader", Workload: "jpeg", Against: "spdl 1.0, 2 threads", Ratio: spdlRatio},
		}))
		if got := strings.Count(table.String(), "JPEG images"); got != wantRows {
			t.Errorf("got %d rows for JPEG images, want %d:\n%s", got, wantRows, &table)
		}
	}
}

func TestResultsOmitMisleadingRatios(t *testing.T) {
	const peer = "torch 2.0, rank 0"
	for want, r := range map[string]suite.Result{
		"1000 × " + peer:            {Measure: "reshuffle/first", Unit: "µs", Value: 1, Against: peer, AgainstValue: 1000, Ratio: 1000},
		"against 2 ms for " + peer:  {Measure: "reshuffle/first", Unit: "µs", Value: 1, Against: peer, AgainstValue: 2000, Ratio: 2000},
		"against 6 kB of resident ": {Measure: "reshuffle/memory", Unit: "B", Value: 600, Against: peer, AgainstValue: 6000, Ratio: 10},
	} {
		var out strings.Builder
		requireNoError(t, printResults(&out, []suite.Result{r}))
		if !strings.Contains(out.String(), want) || strings.Contains(out.String(), "×") != strings.Contains(want, "×") {
			t.Errorf("got %q, want %q and no other ratio", &out, want)
		}
	}
}

func TestMeasureKeepsResultsOfAllConfigs(t *testing.T) {
	first := suite.Config{Measures: []string{"reshuffle/first"}, Time: time.Millisecond, Dir: t.TempDir()}
	second := first
	second.Measures = []string{"reshuffle/memory"}
	results, err := new(options).measure(t.Context(), []suite.Config{first, second})
	requireNoError(t, err)
	var got []string
	for _, r := range results {
		got = append(got, r.Measure)
	}
	if want := slices.Concat(first.Measures, second.Measures); !slices.Equal(got, want) {
		t.Errorf("got results for %q, want %q", got, want)
	}
}
