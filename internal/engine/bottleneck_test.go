package engine

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/loader"
)

func TestAdviceRespectsWorkerLimit(t *testing.T) {
	for _, c := range []struct {
		workers, room, limit int
		computing            float64
		streams              bool
		want                 string
	}{
		{workers: 6, room: 12, limit: 6, want: "I/O-bound; Options.MaxWorkers limits the number of workers to 6, so make each read faster"},
		{workers: 6, room: 12, limit: 6, streams: true, want: "I/O-bound; Options.MaxWorkers limits the number of workers to 6"},
		{workers: 2, room: 12, limit: 6, want: "I/O-bound; increase Config.Workers to 6,"},
		{workers: 2, room: 4, limit: 6, want: "and set Config.Prefetch to 6 or more"},
		{workers: 1, room: 4, limit: 1, computing: 1, want: "CPU-bound; Options.MaxWorkers limits the number of workers to 1"},
		{workers: math.MaxInt16, room: 4, limit: 40000, computing: 1, want: "CPU-bound; use more cores and up to 40000 workers"},
	} {
		report := loader.Pace{Workers: c.workers, Room: c.room, Recent: time.Second, Wait: 1, Shortfall: 1, Fetch: time.Second, Computing: c.computing}
		s := Stats{Stats: loader.Stats{Steps: 1 << 20}, Transform: time.Second, Setup: Setup{streams: c.streams, localRanks: 1}}
		s.Pace = pace.WithWorkerLimit(report, c.limit)
		if _, advice := s.Bottleneck(); !strings.Contains(advice, c.want) || strings.Contains(advice, "AutoWorkers") {
			t.Errorf("%+v: the advice is %q", c, advice)
		}
	}
}

// A loader that already has AutoWorkers is told to prefetch more only if its workers have reached the prefetch depth.
func TestAdviceWithAutoWorkers(t *testing.T) {
	for workers, want := range map[int]string{8: "use faster storage", 32: "set Config.Prefetch to 512"} {
		s := Stats{Stats: loader.Stats{Steps: 1000}, Transform: time.Second}
		s.Pace = pace.New(pace.Settings{Workers: workers, Depth: 32, Auto: true}).Report()
		s.Pace.Recent, s.Pace.Wait, s.Pace.Shortfall, s.Pace.Computing = time.Second, 1, 1, 0
		if _, advice := s.Bottleneck(); !strings.Contains(advice, want) || strings.Contains(advice, "set Config.AutoWorkers") {
			t.Errorf("with %d workers, the advice is %q, want %q", workers, advice, want)
		}
	}
}

func TestAdviceForQuickFetches(t *testing.T) {
	s := Stats{Stats: loader.Stats{Steps: 1000}, Transform: time.Millisecond}
	s.Pace = loader.Pace{Workers: 8, Recent: time.Second, Wait: 0.9, Fetch: time.Microsecond, Computing: 1}
	const want = "the loader's overhead per batch dominates; use larger batches"
	if _, advice := s.Bottleneck(); !strings.Contains(advice, want) {
		t.Errorf("the advice is %q, want %q", advice, want)
	}
}
