package pipeline_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// slowAllocator sleeps for one second in each allocation. This delays the last pipeline stage that copies rows.
type slow struct{ slabs }

func (s *slow) Get(n int) ([]byte, error) { time.Sleep(time.Second); return s.slabs.Get(n) }

// Stats.Bottleneck identifies the pipeline stage that the test slows down. The Python tests cover a slow server.
func TestBottleneck(t *testing.T) {
	path := write(t, batch.Ragged("photo", pictures(t, 6)), ids(6))
	wait := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { time.Sleep(time.Second); return b, nil }
	for want, cfg := range map[string]pipeline.Config{
		"gather":    {Options: shards.Options{Alloc: &slow{}, Columns: []string{"id"}}},
		"decode":    {Options: shards.Options{Alloc: &slow{}}},
		"user code": {Transform: wait},
		"none":      {},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := open(t, path, cfg)
			for range p.Epoch(t.Context(), 0, 0) {
				time.Sleep(time.Millisecond)
			}
			s := p.Stats()
			if stage, advice := s.Bottleneck(); stage != want || s.Steps != 6 || strings.Contains(advice, "Config.") == (want == "none") {
				t.Errorf("%+v: %s, %q, want %s", s, stage, advice, want)
			}
		})
	}
}
