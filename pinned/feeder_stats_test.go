package pinned_test

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

func TestFeederPropagatesDroppedSampleErrors(t *testing.T) {
	dropped := &batch.SampleError{Sample: 7}
	oneBatch := func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			b, err := batch.FromStructs(batch.Step{Samples: []int{6}}, []struct{ X int32 }{{1}})
			if err == nil {
				b.Dropped = []*batch.SampleError{dropped}
			}
			yield(b, err)
		}
	}
	host := pinned.NewHost()
	feeder := pinned.NewFeeder(oneBatch, host, pinned.FeederConfig{})
	defer closeAll(t, feeder, host)
	var got []*batch.SampleError
	for b, err := range feeder.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, b.Dropped...)
	}
	if len(got) != 1 || got[0] != dropped {
		t.Errorf("the dropped rows are %v, want %v", got, dropped)
	}
}

func TestFeederStatsIncludeCanceledWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hanging := func(ctx context.Context, _, _, _ int) iter.Seq2[*batch.Batch, error] {
			return func(yield func(*batch.Batch, error) bool) { <-ctx.Done(); yield(nil, ctx.Err()) }
		}
		host := pinned.NewHost()
		feeder := pinned.NewFeeder(hanging, host, pinned.FeederConfig{})
		defer closeAll(t, feeder, host)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range feeder.Epoch(ctx, 0, 0) {
		}
		if want := (pinned.FeederStats{Wait: time.Second}); feeder.Stats() != want {
			t.Errorf("got %+v, want %+v", feeder.Stats(), want)
		}
	})
}

func TestFeederStatsIncludeOngoingStall(t *testing.T) {
	for _, stalledStep := range []int{0, 5} {
		synctest.Test(t, func(t *testing.T) {
			var feeder *pinned.Feeder
			var during time.Duration
			source := func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
				return func(yield func(*batch.Batch, error) bool) {
					for range stalledStep {
						yield(batch.From(batch.Step{Samples: []int{0}}, batch.Values("n", []int32{0})))
					}
					time.Sleep(time.Second)
					during = feeder.Stats().Wait
				}
			}
			host := pinned.NewHost()
			feeder = pinned.NewFeeder(source, host, pinned.FeederConfig{})
			defer closeAll(t, feeder, host)
			for range feeder.Epoch(t.Context(), 0, 0) {
			}
			time.Sleep(time.Minute)
			if after := feeder.Stats().Wait; during != time.Second || after != time.Second {
				t.Errorf("Wait is %v during the stall and %v after the loop, want 1s", during, after)
			}
		})
	}
}
