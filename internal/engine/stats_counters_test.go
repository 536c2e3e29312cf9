package engine

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/loader"
)

// blockingData is a dataset whose Read method blocks until its context is done.
type blockingData struct{}

func (blockingData) Len() int { return 8 }

func (blockingData) Read(ctx context.Context, _ batch.Step) (*batch.Batch, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func openBlockingPipeline(t *testing.T) *Pipeline {
	p, err := New(blockingData{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

func TestStatsCountOngoingAndCanceledWaitsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openBlockingPipeline(t)
		other := loader.New(p.Plan(), p.Read, p.LoaderConfig()) // shares the Pace, but not the counters
		for i, want := range [][2]time.Duration{{1, 2}, {3, 4}, {4, 4}} {
			epoch := p.Epoch
			if i == 2 {
				epoch = other.Epoch
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			during := make(chan Stats, 1)
			time.AfterFunc(time.Second, func() { during <- p.Stats() })
			for range epoch(ctx, 0, 0) {
			}
			cancel()
			running, after := (<-during).Wait, p.Stats().Wait
			if running != want[0]*time.Second || after != want[1]*time.Second {
				t.Errorf("loop %d: Wait is %v during it and %v after it, want %d s and %d s", i, running, after, want[0], want[1])
			}
		}
	})
}

// The Download, Decode and Gather times in Stats never decrease. Time spent waiting for the cache is divided between
// Download and Decode, and later background work must not change how earlier waits were divided.
func TestTimeSpentInStagesNeverDecreases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openBlockingPipeline(t)
		times := &p.batches.times
		blocked, filling, downloading := &times.tables[timing.Blocked], &times.tables[timing.Filling], &times.tables[timing.Downloading]
		for i, phase := range []struct {
			running []*timing.Clock
			want    [3]time.Duration // Download, Decode and Gather
		}{
			{[]*timing.Clock{&times.gather}, [3]time.Duration{0, 0, time.Second}},
			{[]*timing.Clock{blocked, filling, downloading}, [3]time.Duration{time.Second, 0, time.Second}},
			{[]*timing.Clock{filling}, [3]time.Duration{time.Second, 0, time.Second}},
			{[]*timing.Clock{blocked, filling}, [3]time.Duration{time.Second, time.Second, time.Second}},
			{[]*timing.Clock{filling, downloading, filling, downloading}, [3]time.Duration{time.Second, time.Second, time.Second}},
		} {
			for _, clock := range phase.running {
				clock.Start()
			}
			time.Sleep(time.Second)
			for _, clock := range phase.running {
				clock.Stop()
			}
			s := p.Stats()
			if got := [3]time.Duration{s.Download, s.Decode, s.Gather}; got != phase.want {
				t.Errorf("phase %d: Download, Decode and Gather are %v, want %v", i, got, phase.want)
			}
		}
	})
}
