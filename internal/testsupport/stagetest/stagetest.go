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

// Seek checks that epoch(e, k) yields what epoch(e, 0) yields without the first
// k items, for all k up to one more than the number of items.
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

// Stage is a stage for one test of Endings.
type Stage[T any] struct {
	// Epoch is the stage's method.
	Epoch func(ctx context.Context, epoch, skip int) iter.Seq2[T, error]
	// Close closes the stage. It may be nil.
	Close func() error
	// Left describes what is still allocated after the loop and Close, or
	// returns "".
	Left func() string
}

// ErrInjected is the error that Endings injects.
var ErrInjected = errors.New("injected")

// Endings ends a loop over an epoch in every way, at every item: by break,
// panic and runtime.Goexit in the body, by cancelling the context, and by an
// error and a panic of the stage's source. Then it calls Close and Left. Each
// test runs in a bubble of testing/synctest, which fails if a goroutine is
// left.
//
// newStage returns a stage with the given number of items. The stage's source
// must call fail before it makes an item, and return its error. fail may panic.
func Endings[T any](t *testing.T, items int, newStage func(t *testing.T, fail func(item int) error) Stage[T]) {
	for _, how := range []string{"end", "break", "panic", "goexit", "cancel", "error", "panic below"} {
		for at := range items {
			t.Run(fmt.Sprintf("%s/%d", how, at), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { ending(t, how, at, items, newStage) })
			})
			if how == "end" {
				break
			}
		}
	}
}

func ending[T any](t *testing.T, how string, at, items int, newStage func(t *testing.T, fail func(item int) error) Stage[T]) {
	stage := newStage(t, func(item int) error {
		switch {
		case item == at && how == "error":
			return ErrInjected
		case item == at && how == "panic below":
			panic("injected panic")
		}
		return nil
	})
	n, last := loop(t, stage, how, at)
	switch how {
	case "end":
		if n != items || last != nil {
			t.Errorf("got %d items and error %v, want %d items and no error", n, last, items)
		}
	case "break", "panic", "goexit":
		if n != at || last != nil {
			t.Errorf("got %d items and error %v before the %s, want %d items and no error", n, last, how, at)
		}
	case "cancel":
		// If the last body cancels, the loop may already be complete.
		if !errors.Is(last, context.Canceled) && !(last == nil && at == items-1) {
			t.Errorf("got error %v, want %v", last, context.Canceled)
		}
		if n != at+1 {
			t.Errorf("got %d items, but the context was canceled at item %d", n, at)
		}
	case "error":
		if n != at || !errors.Is(last, ErrInjected) {
			t.Errorf("got %d items and error %v, want %d items and error %v", n, last, at, ErrInjected)
		}
	case "panic below":
		if n != at || last == nil {
			t.Errorf("got %d items and error %v, want %d items and the panic reported as an error", n, last, at)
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

// loop runs a loop over epoch 0 on another goroutine. It returns the number of
// items before the loop was ended, and the last error.
func loop[T any](t *testing.T, stage Stage[T], how string, at int) (n int, last error) {
	ctx, cancel := context.WithCancel(context.Background()) // only cancelled if the test says so: goroutines must end without it
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil && (how != "panic" || p != errBody) {
				t.Errorf("unexpected panic during iteration: %v", p)
			}
		}()
		for v, err := range stage.Epoch(ctx, 0, 0) {
			if last != nil {
				t.Errorf("the iterator yielded item %d after error %v", n, last)
			}
			if last = err; err != nil {
				if !reflect.ValueOf(&v).Elem().IsZero() {
					t.Errorf("the iterator yielded non-zero value %v together with error %v", v, err)
				}
				continue
			}
			if n == at {
				switch how {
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
	return n, last
}

// errBody is the value with which the body panics.
var errBody = errors.New("injected panic in the loop body")
