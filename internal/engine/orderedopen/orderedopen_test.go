package orderedopen_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/engine/orderedopen"
	"github.com/shardfeed/shardfeed/internal/storage"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

type openFunc = func(ctx context.Context, scope orderedopen.Scope, i int) error

// runInReverseOrder wraps f in a callback for Each. The callback blocks as needed so that f runs for index n-1 first
// and for index 0 last.
func runInReverseOrder(n int, f openFunc) openFunc {
	ready := make([]chan struct{}, n+1)
	for i := range ready {
		ready[i] = make(chan struct{})
	}
	close(ready[n])
	return func(ctx context.Context, scope orderedopen.Scope, i int) error {
		<-ready[i+1]
		defer close(ready[i])
		return f(ctx, scope, i)
	}
}

func TestHooksAreCalledInSourceOrder(t *testing.T) {
	var calls []string
	var last storage.Options
	hooks := storage.Options{
		Warn:     func(message string) { calls = append(calls, message) },
		Skipped:  func(err error) { calls = append(calls, err.Error()) },
		Progress: func(p storage.Progress) { calls = append(calls, fmt.Sprint(p.Source, p.Done)) },
	}
	err := orderedopen.Scope{}.Each(t.Context(), 2, runInReverseOrder(2, func(ctx context.Context, scope orderedopen.Scope, i int) error {
		return scope.Each(ctx, 2, runInReverseOrder(2, func(ctx context.Context, scope orderedopen.Scope, k int) error {
			opts, name := hooks, "abcd"[2*i+k:][:1]
			opts.Context = ctx
			opts = scope.Hooks(opts)
			opts.Warn(name)
			opts.Progress(storage.Progress{Source: name, Done: 1})
			opts.Progress(storage.Progress{Source: name, Done: 2})
			opts.Skipped(errors.New(name + "!"))
			if name == "d" {
				last = opts
			}
			return nil
		}))
	}))
	last.Warn("later")
	want := []string{"a", "a1", "a2", "a!", "b", "b2", "b!", "c", "c2", "c!", "d", "d2", "d!", "later"}
	if err != nil || !slices.Equal(calls, want) || last.Context.Err() != nil {
		t.Errorf("the calls are %q, with the errors %v and %v", calls, err, last.Context.Err())
	}
}

func TestEachReturnsErrorWithLowestIndex(t *testing.T) {
	var warnings []string
	warn := func(message string) { warnings = append(warnings, message) }
	failing := runInReverseOrder(3, func(ctx context.Context, scope orderedopen.Scope, i int) error {
		scope.Hooks(storage.Options{Context: ctx, Warn: warn}).Warn(fmt.Sprint(i))
		if i == 0 {
			return ctx.Err()
		}
		return fmt.Errorf("source %d", i)
	})
	err := orderedopen.Scope{}.Each(t.Context(), 4, func(ctx context.Context, scope orderedopen.Scope, i int) error {
		if i == 3 { // simulate a long download
			<-ctx.Done()
			return ctx.Err()
		}
		return failing(ctx, scope, i)
	})
	if err == nil || err.Error() != "source 1" || !slices.Equal(warnings, []string{"0", "1"}) {
		t.Errorf("the error is %v, after the warnings %q", err, warnings)
	}
}

func TestNestedCallsShareConcurrencyLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int64
		release := make(chan struct{})
		go orderedopen.Scope{}.Each(t.Context(), 10, func(ctx context.Context, scope orderedopen.Scope, _ int) error {
			return scope.Each(ctx, 10, func(context.Context, orderedopen.Scope, int) error {
				begun.Add(1)
				<-release
				return nil
			})
		})
		synctest.Wait()
		atOnce := begun.Load()
		close(release)
		synctest.Wait()
		if atOnce != orderedopen.Limit || begun.Load() != 100 {
			t.Errorf("%d sources were opened at once, and %d in all", atOnce, begun.Load())
		}
	})
}
