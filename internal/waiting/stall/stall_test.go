package stall

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Watch reports a stall only when a wait makes no progress for longer than the limit. Slow computation, repeated
// short waits and slow but steady transfers are not stalls.
func TestWatchReportsOnlyWaitsWithoutProgress(t *testing.T) {
	const limit = 3 * time.Second
	pass := func(d time.Duration) { <-time.After(d) }
	for name, c := range map[string]struct {
		work func(a, b *Wait)
		want []string
	}{
		"slow work": {work: func(_, _ *Wait) { pass(10 * limit) }},
		"slow work after a wait": {work: func(a, _ *Wait) {
			a.For("a")
			pass(limit / 2)
			a.End()
			pass(10 * limit)
		}},
		"many short waits": {work: func(a, _ *Wait) {
			for range 10 {
				a.For("a")
				pass(limit / 2)
				a.End()
			}
		}},
		"a slow link": {work: func(a, b *Wait) {
			a.For("a")
			b.For("b")
			for range 10 {
				pass(limit / 2)
				b.Advance()
			}
		}},
		"an outage": {want: []string{"a, again"}, work: func(a, b *Wait) {
			a.For("a")
			b.For("b")
			for range 10 {
				a.For("a, again")
				pass(limit / 2)
			}
		}},
		"an end without a beginning": {want: []string{"a"}, work: func(a, b *Wait) {
			a.For("a")
			for range 10 {
				b.End()
				pass(limit / 2)
			}
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var causes []string
			ctx, stop := Watch(t.Context(), limit, func(cause string) { causes = append(causes, cause) })
			c.work(NewWait(ctx), NewWait(ctx))
			stop()
			if !slices.Equal(causes, c.want) {
				t.Errorf("%s: stuck for %q, want %q", name, causes, c.want)
			}
		})
	}
}
