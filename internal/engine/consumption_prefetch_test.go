package engine_test

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
)

func wrapInFeeder(t *testing.T, source pinned.Source) pinned.Source {
	host := pinned.NewHost()
	feeder := pinned.NewFeeder(source, host, pinned.FeederConfig{})
	t.Cleanup(func() { feeder.Close(); host.Close() })
	return feeder.Epochs
}

func wrapInLoaderMap(_ *testing.T, source pinned.Source) pinned.Source {
	rebuild := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		return batch.From(b.Step, b.Column("n"))
	}
	return func(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
		items := func(ctx context.Context) iter.Seq2[*batch.Batch, error] { return source(ctx, first, skip, end) }
		return loader.Map(ctx, items, rebuild, loader.Config{})
	}
}

func TestConsumedExcludesPrefetchedBatchesAfterBreak(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(path, []byte(strings.Repeat("{\"n\":1}\n", 200)), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, behind := range map[string]func(*testing.T, pinned.Source) pinned.Source{
		"Feeder": wrapInFeeder,
		"Map":    wrapInLoaderMap,
		"both":   func(t *testing.T, s pinned.Source) pinned.Source { return wrapInFeeder(t, wrapInLoaderMap(t, s)) },
	} {
		for _, stride := range []int{3, 10} { // 3 continues at the next step, and 10 skips steps
			p, err := engine.Stream(path, engine.Streaming{Window: 8}).Open(t.Context(), engine.Config{BatchSize: 4})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			source := behind(t, p.Epochs)
			var last batch.Step
			for round := range 3 {
				for b, err := range source(t.Context(), 0, stride*round, 1) {
					if err != nil {
						t.Fatal(err)
					}
					if last = b.Step; b.Index%stride == 2 {
						break
					}
				}
			}
			if got, err := engine.Consumed(p.Cursor(last)); err != nil || got[0].Rows != 36 {
				t.Errorf("%s, stride %d: Consumed = %+v, %v, want 36 rows", name, stride, got, err)
			}
		}
	}
}
