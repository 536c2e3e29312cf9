package collective

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// mustStart enqueues the operation c, and returns its sequence number. It fails the test on error.
func mustStart[C any](t *testing.T, q *Queue[C], c C) uint64 {
	t.Helper()
	n, err := q.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Operations run one at a time in the order in which they were started, even if goroutines wait for them in a
// different order.
func TestQueueRunsOperationsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ran []int
		running := 0
		q := NewQueue(func(c int, number uint64) error {
			running++
			if uint64(c) != number || running != 1 {
				t.Errorf("operation %d has number %d, and %d operations run at a time", c, number, running)
			}
			<-time.After(time.Second)
			ran = append(ran, c)
			running--
			return nil
		})
		const ops = 20
		for c := 1; c <= ops; c++ {
			mustStart(t, q, c)
		}
		var waiting sync.WaitGroup
		for _, c := range rand.New(rand.NewPCG(1, 2)).Perm(ops) {
			waiting.Go(func() {
				if err := q.Wait(uint64(c + 1)); err != nil {
					t.Error(err)
				}
			})
		}
		waiting.Wait()
		if len(ran) != ops || !slices.IsSorted(ran) {
			t.Errorf("operations ran in the order %v", ran)
		}
		if unfinished, _ := q.Close(); unfinished != 0 {
			t.Errorf("%d operations are unfinished", unfinished)
		}
	})
}

// Wait runs the requested operation and all earlier ones, but no later ones.
func TestQueueWait(t *testing.T) {
	ran := 0
	q := NewQueue(func(int, uint64) error { ran++; return nil })
	mustStart(t, q, 0)
	second := mustStart(t, q, 0)
	mustStart(t, q, 0)
	if err := q.Wait(second); err != nil || ran != 2 {
		t.Errorf("after Wait for operation 2, %d have run, error %v", ran, err)
	}
}

// After Fail, no new operation starts. Calls to Wait return only when the running operation has finished, because it
// may still be using the callers' memory.
func TestQueueFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		boom := errors.New("boom")
		end := make(chan struct{})
		q := NewQueue(func(c int, _ uint64) error {
			<-end
			if c == 2 {
				t.Error("an operation began after the error")
			}
			return nil
		})
		errs := make(chan error, 3)
		for c := range cap(errs) {
			n := mustStart(t, q, c)
			go func() { errs <- q.Wait(n) }()
		}
		synctest.Wait()
		if q.UnreportedErr() != nil || q.Err() != nil {
			t.Error("the queue has an error before Fail")
		}
		if q.Fail(nil) || !q.Fail(boom) || q.Fail(errors.New("another")) {
			t.Error("Fail does not keep the first error")
		}
		<-q.Failed()
		synctest.Wait()
		if len(errs) != 0 {
			t.Error("Wait returned while an operation was running")
		}
		if err := q.UnreportedErr(); err != boom {
			t.Errorf("UnreportedErr returns %v, want %v", err, boom)
		}
		if err := q.UnreportedErr(); err != nil {
			t.Errorf("the second UnreportedErr returns %v, want nil", err)
		}
		if unfinished, first := q.Close(); unfinished != 0 || !first {
			t.Errorf("Close returns %d, %v after an error, want 0, true", unfinished, first)
		}
		close(end)
		q.WaitIdle()
		finished := 0
		for range cap(errs) {
			switch err := <-errs; err {
			case nil:
				finished++
			case boom:
			default:
				t.Error(err)
			}
		}
		if finished != 1 { // the one that was running
			t.Errorf("%d operations finished without an error, want 1", finished)
		}
		if _, err := q.Start(9); err != ErrClosed {
			t.Errorf("Start after Close returns %v", err)
		}
	})
}

// After an operation fails, Start returns the same error. Operations that had already finished still report success.
func TestQueueErrorIsSticky(t *testing.T) {
	boom := errors.New("boom")
	q := NewQueue(func(c int, _ uint64) error {
		if c == 1 {
			return boom
		}
		return nil
	})
	for c, want := range []error{nil, boom} {
		if err := q.Wait(mustStart(t, q, c)); err != want {
			t.Errorf("operation %d returns %v, want %v", c, err, want)
		}
	}
	if _, err := q.Start(2); err != boom {
		t.Errorf("the next Start returns %v, want %v", err, boom)
	}
	if err := q.Wait(1); err != nil {
		t.Errorf("the finished operation returns %v", err)
	}
	if q.UnreportedErr() != nil {
		t.Error("UnreportedErr returns an error that a caller has seen")
	}
}

func TestQueueClose(t *testing.T) {
	q := NewQueue(func(int, uint64) error { return nil })
	mustStart(t, q, 0)
	mustStart(t, q, 1)
	if q.Closed() {
		t.Error("Closed is true before Close")
	}
	if unfinished, first := q.Close(); unfinished != 2 || !first || !q.Closed() {
		t.Errorf("Close returns %d, %v, want 2, true", unfinished, first)
	}
	if _, first := q.Close(); first {
		t.Error("the second Close returns first = true")
	}
}
