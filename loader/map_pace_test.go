package loader_test

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/loader"
)

func TestMapperFetchTimeExcludesSourceIdleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := func(context.Context) iter.Seq2[int, error] {
			return func(yield func(int, error) bool) {
				for i := 0; i < 4 && yield(i, nil); i++ {
				}
				time.Sleep(time.Minute)
			}
		}
		prepare := func(_ context.Context, i int) (int, error) { time.Sleep(time.Millisecond); return i, nil }
		m := loader.NewMapper(source, prepare, loader.Config{Workers: 2})
		go func() {
			for range m.All(t.Context()) {
			}
		}()
		for _, when := range []string{"during", "after"} {
			time.Sleep(40 * time.Second)
			if got := m.Pace().Fetch; got != time.Millisecond {
				t.Errorf("Fetch is %v %s the stall, want 1ms", got, when)
			}
		}
	})
}

func TestMapperFetchTimeIncludesHungCallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := func(context.Context) iter.Seq2[int, error] {
			return func(yield func(int, error) bool) {
				for i := 0; yield(i, nil) && i < 4; i++ {
					time.Sleep(10 * time.Second)
				}
			}
		}
		prepare := func(ctx context.Context, i int) (int, error) {
			if i == 4 {
				<-ctx.Done()
			}
			return i, nil
		}
		m := loader.NewMapper(source, prepare, loader.Config{Workers: 1})
		go func() {
			for range m.All(t.Context()) {
			}
		}()
		time.Sleep(41 * time.Second)
		if got := m.Pace().Fetch; got < time.Second/5 || got > time.Second {
			t.Errorf("Fetch is %v after prepare hung for 1s, want 200ms to 1s", got)
		}
	})
}
