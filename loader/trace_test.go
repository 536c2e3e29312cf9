package loader_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/tracetest"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

func TestLoaderEmitsFetchAndWaitTraceRegions(t *testing.T) {
	fetch := func(context.Context, batch.Step) (int, error) {
		time.Sleep(time.Second) // on synctest's clock
		return 0, nil
	}
	edges := tracetest.Regions(t, func() {
		synctest.Test(t, func(t *testing.T) {
			one := sampler.Distributed{Order: sampler.Sequential(1), Global: 1}.Batches()
			for range loader.New(one, fetch, loader.Config{}).Epoch(t.Context(), 0, 0) {
			}
		})
	})
	slices.Sort(edges)
	if want := []string{"+shardfeed.fetch", "+shardfeed.wait", "-shardfeed.fetch", "-shardfeed.wait"}; !slices.Equal(edges, want) {
		t.Errorf("the trace has %q", edges)
	}
}
