// Package stagetest tests the stages that feed a training loop. They all have a
// method Epoch(epoch, skip) that yields an epoch without its first skip items.
// A range loop over it must clean up, however it ends.
package stagetest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"runtime"
	"testing"
	"testing/synctest"
)

// Seek checks that epoch(e, k) yields the same items as epoch(e, 0) minus the first k, for every k up to one more
// than the number of items.
func Seek[T any](t *testing.T, epoch func(epoch, skip int) iter.Seq[T], epochs ...int) {
	t.Helper()
	for _, e := range epochs {
		var all []T
		for v := range epoch(e, 0) {
			all = append(all, v)
		}
		for skip := range len(all) + 2 {
			var got []T
			for v := range epoch(e, skip) {
				got = append(got, v)
			}
			want := all[min(skip, len(all)):]
			if len(got) != len(want) || len(got) > 0 && !reflect.DeepEqual(got, want) {
				t.Fatalf("Epoch(%d, %d) = %v, want %v", e, skip, got, want)
			}
		}
	}
}

// Stage describes a pipeline stage under test. Endings creates one for each subtest.
type Stage[T any] struct {
	// Epoch is the stage's Epoch method.
	Epoch func(ctx context.Context, epoch, skip int) iter.Seq2[T, error]
	// Close closes the stage. It may be nil.
	Close func() error
	// Left describes any resources that are still allocated after Close. It returns "" if there are none.
	Left func() string
}

// ErrInjected is the error that Endings injects.
var ErrInjected = errors.New("injected")

// Endings checks that a stage cleans up however an iteration ends. At every item, it tries a break, a panic and
// runtime.Goexit in the loop body, context cancellation, and an error and a panic in the stage's source. It then
// calls Close and Left. Each subtest runs in a testing/synctest bubble, which detects leaked goroutines.
//
// newStage must return a stage with the given number of items. The stage's source must call fail before producing
// each item, and return any error from it. fail may panic.
func Endings[T any](t *testing.T, items int, newStage func(t *testing.T, fail func(item int) error) Stage[T]) {
	for _, mode := range []string{"end", "break", "panic", "goexit", "cancel", "error", "panic below"} {
		for stopAt := range items {
			t.Run(fmt.Sprintf("%s/%d", mode, stopAt), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testEnding(t, mode, stopAt, items, newStage) })
			})
			if mode == "end" {
				break
			}
		}
	}
}

func testEnding[T any](t *testing.T, mode string, stopAt, items int, newStage func(t *testing.T, fail func(item int) error) Stage[T]) {
	stage := newStage(t, func(item int) error {
		switch {
		case item == stopAt && mode == "error":
			return ErrInjected
		case item == stopAt && mode == "panic below":
			panic("injected panic")
		}
		return nil
	})
	n, lastErr := runLoop(t, stage, mode, stopAt)
	switch mode {
	case "end":
		if n != items || lastErr != nil {
			t.Errorf("got %d items and error %v, want %d items and no error", n, lastErr, items)
		}
	case "break", "panic", "goexit":
		if n != stopAt || lastErr != nil {
			t.Errorf("got %d items and error %v before the %s, want %d items and no error", n, lastErr, mode, stopAt)
		}
	case "cancel":
		// If the context is canceled at the last item, the iteration may already be complete.
		if !errors.Is(lastErr, context.Canceled) && !(lastErr == nil && stopAt == items-1) {
			t.Errorf("got error %v, want %v", lastErr, context.Canceled)
		}
		if n != stopAt+1 {
			t.Errorf("got %d items, but the context was canceled at item %d", n, stopAt)
		}
	case "error":
		if n != stopAt || !errors.Is(lastErr, ErrInjected) {
			t.Errorf("got %d items and error %v, want %d items and error %v", n, lastErr, stopAt, ErrInjected)
		}
	case "panic below":
		if n != stopAt || lastErr == nil {
			t.Errorf("got %d items and error %v, want %d items and the panic reported as an error", n, lastErr, stopAt)
		}
	}
	if stage.Close != nil {
		if err := stage.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	}
	if left := stage.Left(); left != "" {
		t.Errorf("leaked resources: %s", left)
	}
}

// runLoop iterates over epoch 0 of stage on a new goroutine, and interrupts the loop at item stopAt as specified by
// mode, such as "break" or "cancel". It returns the number of items consumed and the last error yielded.
func runLoop[T any](t *testing.T, stage Stage[T], mode string, stopAt int) (n int, lastErr error) {
	// The context is canceled only in "cancel" mode, because goroutines must exit without cancellation too.
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil && (mode != "panic" || p != errBody) {
				t.Errorf("unexpected panic during iteration: %v", p)
			}
		}()
		for v, err := range stage.Epoch(ctx, 0, 0) {
			if lastErr != nil {
				t.Errorf("the iterator yielded item %d after error %v", n, lastErr)
			}
			lastErr = err
			if err != nil {
				if !reflect.ValueOf(&v).Elem().IsZero() {
					t.Errorf("the iterator yielded non-zero value %v together with error %v", v, err)
				}
				continue
			}
			if n == stopAt {
				switch mode {
				case "break":
					return
				case "panic":
					panic(errBody)
				case "goexit":
					runtime.Goexit()
				case "cancel":
					cancel()
				}
			}
			n++
		}
	}()
	<-done
	return n, lastErr
}

// errBody is the panic value used by the loop body.
var errBody = errors.New("injected panic in the loop body")
