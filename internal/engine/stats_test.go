package engine_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// slowAllocator sleeps for one second in each allocation. This delays the last pipeline stage that copies rows.
type slowAllocator struct{ countingAllocator }

func (s *slowAllocator) Get(n int) ([]byte, error) {
	time.Sleep(time.Second)
	return s.countingAllocator.Get(n)
}

// Stats.Bottleneck identifies the pipeline stage that the test slows down. The Python tests cover a slow server.
func TestBottleneck(t *testing.T) {
	path := writeShards(t, batch.Ragged("photo", encodePNGs(t, 6)), idColumn(6))
	wait := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { time.Sleep(time.Second); return b, nil }
	for want, cfg := range map[string]engine.Config{
		"gather":    {Options: storage.Options{Alloc: &slowAllocator{}, Columns: []string{"id"}}},
		"decode":    {Options: storage.Options{Alloc: &slowAllocator{}}},
		"user code": {Transform: wait},
		"none":      {},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := openPath(t, path, cfg)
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
