package parallel

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestForVisitsEachIndexOnceWithLimitedConcurrency(t *testing.T) {
	for _, c := range []struct{ n, limit, rounds int }{{0, 4, 0}, {1, 4, 1}, {12, 4, 3}, {13, 4, 4}, {3, 0, 3}} {
		synctest.Test(t, func(t *testing.T) {
			calls := make([]int, c.n)
			began := time.Now()
			err := For(t.Context(), c.n, c.limit, func(_ context.Context, i int) error {
				calls[i]++
				time.Sleep(time.Second)
				return nil
			})
			rounds := int(time.Since(began) / time.Second)
			if err != nil || rounds != c.rounds || !slices.Equal(calls, slices.Repeat([]int{1}, c.n)) {
				t.Errorf("%+v: got %v after %d rounds, with the calls %v", c, err, rounds, calls)
			}
		})
	}
}

func TestForStopsAtTheFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failure")
		var calls atomic.Int64
		err := For(t.Context(), 100, 3, func(ctx context.Context, i int) error {
			calls.Add(1)
			if i == 2 {
				return failure
			}
			<-ctx.Done()
			return nil
		})
		if err != failure || calls.Load() != 3 {
			t.Errorf("got %v after %d calls", err, calls.Load())
		}
	})
}

// If the context is canceled before all calls have started, For returns the cause. Otherwise, the caller would use
// results that were never computed.
func TestForReturnsErrorWhenCanceled(t *testing.T) {
	cause := errors.New("cause")
	ctx, cancel := context.WithCancelCause(t.Context())
	calls := 0
	err := For(ctx, 10, 1, func(context.Context, int) error {
		calls++
		cancel(cause)
		return nil
	})
	if err != cause || calls != 1 {
		t.Errorf("got %v after %d calls", err, calls)
	}
}
