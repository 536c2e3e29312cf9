// Package grouptest tests implementations of [trainer.Group], as testing/fstest tests file systems.
// If you implement a Group, call [TestGroup] from its tests.
//
// The ranks of the group may be goroutines, processes or devices: the caller of
// [TestGroup] starts them and runs a [Case] on each.
package grouptest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
)

// Group is the interface that a process group under test must implement.
type Group interface {
	trainer.Group
	// Failed returns a channel that is closed when the group fails. Err returns
	// the reason.
	Failed() <-chan struct{}
	Err() error
}

// Unordered marks g as a group that does not sum values in rank order. A [Case] that
// receives the result uses values whose sum is the same in any order.
func Unordered(g Group) Group { return unorderedGroup{g} }

type unorderedGroup struct{ Group }

// Case is a test that runs on every rank of a group.
type Case struct {
	Name     string
	MinRanks int
	// Rank is the function that each rank runs. It returns an error if the group misbehaves, or [ErrExpected] on a
	// rank that fails deliberately as part of the test.
	Rank func(ctx context.Context, g Group) error
}

// ErrExpected is returned by a rank that fails on purpose.
var ErrExpected = errors.New("simulated rank failure")

// Run starts a group with size ranks, calls c.Rank on each and returns their
// errors, by rank. If c.Rank returns an error, Run calls Fail with it. Then it
// closes the group.
type Run func(t *testing.T, size int, c Case) []error

// TestGroup runs all cases on groups of the given sizes.
func TestGroup(t *testing.T, sizes []int, run Run) {
	for _, c := range Cases() {
		for _, size := range sizes {
			if size < c.MinRanks {
				continue
			}
			t.Run(fmt.Sprintf("%s/%d", c.Name, size), func(t *testing.T) {
				errs := run(t, size, c)
				if len(errs) != size {
					t.Fatalf("run returned %d errors for %d ranks", len(errs), size)
				}
				for rank, err := range errs {
					if err != nil && err.Error() != ErrExpected.Error() {
						t.Errorf("rank %d: %v", rank, err)
					}
				}
			})
		}
	}
}

// Cases returns the test cases that TestGroup runs. Ranks that run in separate processes use it to look up their case
// by name.
func Cases() []Case {
	first := func(Group) int { return 0 }
	last := func(g Group) int { return g.Size() - 1 }
	return []Case{
		{"Alloc", 1, testAlloc},
		{"AllReduce", 1, testAllReduce},
		{"AllReduce overlaps with other calls", 1, testOverlappingCalls},
		{"AllReduce of one vector several times", 1, testRepeatedAllReduce},
		{"Broadcast", 1, testBroadcast},
		{"AllGather", 1, testAllGather},
		{"AllGather of equal lengths", 1, testAllGatherEqual},
		{"AllGather is a barrier", 1, testBarrier},
		{"two models share the group", 1, testTwoModels},
		{"invalid arguments", 1, testInvalidArguments},
		{"Close", 1, testClose},
		{"Close with a pending call", 2, testClosePending},
		{"Broadcast meets AllReduce", 2, testBroadcastReduceMismatch},
		{"AllGather meets AllReduce", 2, testGatherReduceMismatch},
		{"lengths differ", 2, testLengthMismatch},
		{"roots differ", 2, testRootMismatch},
		{"offsets differ", 2, testOffsetMismatch},
		{"rank 0 skips a call", 2, withFaultyRank(first, testSkippedCall)},
		{"the last rank skips a call", 2, withFaultyRank(last, testSkippedCall)},
		{"rank 0 makes an extra call", 2, withFaultyRank(first, testExtraCall)},
		{"the last rank makes an extra call", 2, withFaultyRank(last, testExtraCall)},
		{"rank 0 leaves early", 2, withFaultyRank(first, testEarlyExit)},
		{"the last rank leaves early", 2, withFaultyRank(last, testEarlyExit)},
		{"rank 0 fails", 2, withFaultyRank(first, testRankFailure)},
		{"the last rank fails", 2, withFaultyRank(last, testRankFailure)},
		{"a deadline passes", 2, testDeadline},
		{"a context is cancelled", 2, testCancellation},
	}
}

// withFaultyRank adapts test for use as a Case.Rank function. chooseRank selects the rank that will misbehave.
func withFaultyRank(chooseRank func(Group) int, test func(ctx context.Context, g Group, faultyRank int) error) func(context.Context, Group) error {
	return func(ctx context.Context, g Group) error { return test(ctx, g, chooseRank(g)) }
}
