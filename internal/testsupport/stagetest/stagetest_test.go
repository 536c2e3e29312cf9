package stagetest_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const items = 4

// fakeStage is a minimal pipeline stage that prefetches one item. The fault field selects a bug to simulate.
type fakeStage struct {
	fault string
	fail  func(item int) error
	held  atomic.Int64
}

func (s *fakeStage) produceItem(item int) (v *int, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if err := s.fail(item); err != nil {
		return nil, err
	}
	s.held.Add(1)
	return &item, nil
}

func (s *fakeStage) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*int, error] {
	return func(yield func(*int, error) bool) {
		type result struct {
			v   *int
			err error
		}
		if s.fault == "swallows a panic" {
			defer func() { _ = recover() }()
		}
		if s.fault == "ignores cancel" {
			ctx = context.WithoutCancel(ctx)
		}
		if s.fault == "panics" {
			panic("oops")
		}
		ahead, cancel := context.WithCancel(ctx)
		results := make(chan result)
		var producer sync.WaitGroup
		producer.Go(func() {
			defer close(results)
			for item := skip; item < items; item++ {
				v, err := s.produceItem(item)
				select {
				case results <- result{v, err}:
				case <-ahead.Done():
					if v != nil && s.fault != "leaks an item" {
						s.held.Add(-1)
					}
					return
				}
				if err != nil && s.fault != "goes on after an error" {
					return
				}
			}
		})
		defer func() {
			if s.fault != "leaks a goroutine" {
				cancel()
				producer.Wait()
			}
		}()
		n := skip
		for r := range results {
			if r.v != nil {
				s.held.Add(-1)
			}
			if err := ctx.Err(); err != nil {
				yield(nil, err)
				return
			}
			if r.err != nil && s.fault == "drops the error" {
				return
			}
			if r.err != nil && s.fault == "gives a value with the error" {
				r.v = new(int)
			}
			if !yield(r.v, r.err) {
				return
			}
			if n++; n == 2 && s.fault == "stops early" {
				return
			}
		}
		if err := ctx.Err(); err != nil && n < items {
			yield(nil, err)
		}
	}
}

func runShutdownChecks(t *testing.T, fault string) {
	stagetest.Endings(t, items, func(t *testing.T, fail func(int) error) stagetest.Stage[*int] {
		s := &fakeStage{fault: fault, fail: fail}
		return stagetest.Stage[*int]{
			Epoch: s.Epoch,
			Close: func() error {
				if fault == "fails to close" {
					return errors.New("busy")
				}
				return nil
			},
			Left: func() string {
				if n := s.held.Load(); n != 0 {
					return fmt.Sprint(n, " items")
				}
				return ""
			},
		}
	})
}

func newCountingIterator(fault string) func(epoch, skip int) iter.Seq[int] {
	return func(epoch, skip int) iter.Seq[int] {
		return func(yield func(int) bool) {
			if fault == "skips too much at the end" && skip == items {
				skip--
			}
			if fault == "counts from skip" && skip > 0 {
				skip, epoch = 0, epoch+10*skip
			}
			for k := skip; k < items && yield(100*epoch+k); k++ {
			}
		}
	}
}

func TestCorrectStagePassesAllChecks(t *testing.T) {
	runShutdownChecks(t, "")
	stagetest.Seek(t, newCountingIterator(""), 0, 1, 7)
}

// The Endings and Seek conformance checks detect each simulated bug. Every case runs in a subprocess, because a
// goroutine leaked in a synctest bubble terminates the process.
func TestFaultyStagesAreDetected(t *testing.T) {
	for fault, want := range map[string]string{
		"leaks a goroutine":            "blocked goroutines remain",
		"leaks an item":                "leaked resources: 1 items",
		"goes on after an error":       "after error injected",
		"ignores cancel":               "4 items, but the context was canceled at item 0",
		"swallows a panic":             "panic during iteration: runtime error: range function recovered a loop body panic",
		"panics":                       "panic during iteration: oops",
		"drops the error":              "0 items and error <nil>, want 0 items and error injected",
		"gives a value with the error": "with error injected",
		"stops early":                  "2 items and error <nil>, want 4 items and no error",
		"fails to close":               "Close: busy",
		"skips too much at the end":    "Epoch(0, 4) = [3], want []",
		"counts from skip":             "Epoch(0, 1) = [1000 1001 1002 1003], want [1 2 3]",
	} {
		t.Run(fault, func(t *testing.T) {
			test := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFault$")
			test.Env = append(os.Environ(), "STAGETEST_FAULT="+fault)
			out, err := test.CombinedOutput()
			if err == nil || !strings.Contains(string(out), want) {
				t.Errorf("error %v, want one, and %q in\n%s", err, want, out)
			}
		})
	}
}

// TestFault is the subprocess helper for TestFaultyStagesAreDetected. It runs the conformance checks on a stage with
// the bug specified in STAGETEST_FAULT.
func TestFault(t *testing.T) {
	if fault := os.Getenv("STAGETEST_FAULT"); fault != "" {
		stagetest.Seek(t, newCountingIterator(fault), 0)
		runShutdownChecks(t, fault)
	}
}
