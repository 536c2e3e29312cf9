package grouptest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
)

// The cases in this file check that all ranks get the same, helpful error.

// checkErrorContains returns an error unless err is non-nil and its message contains all of the substrings.
func checkErrorContains(err error, substrings ...string) error {
	if err == nil {
		return fmt.Errorf("got no error, want an error that contains %q", substrings)
	}
	for _, text := range substrings {
		if !strings.Contains(err.Error(), text) {
			return fmt.Errorf("the error does not contain %q: %w", text, err)
		}
	}
	return nil
}

// formatRanks formats a list of ranks as in error messages: "rank 1" or "ranks 1, 3".
func formatRanks(list []int) string {
	if len(list) == 1 {
		return fmt.Sprintf("rank %d", list[0])
	}
	return "ranks " + strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ", "), "[]")
}

// formatRanksExcept formats all ranks in g other than the excluded one, as in "ranks 0, 2".
func formatRanksExcept(g Group, excluded int) string {
	var others []int
	for rank := range g.Size() {
		if rank != excluded {
			others = append(others, rank)
		}
	}
	return formatRanks(others)
}

// awaitFailure waits until the group fails. It checks that the error contains all of the substrings, and that later
// collective calls return the same error.
func awaitFailure(ctx context.Context, g Group, substrings ...string) error {
	<-g.Failed()
	if err := checkErrorContains(g.Err(), substrings...); err != nil {
		return err
	}
	v, err := g.Alloc(0)
	if err != nil {
		return err
	}
	_, gatherErr := g.AllGather(ctx, nil)
	_, reduceErr := g.AllReduce(ctx, v)
	for _, err := range []error{gatherErr, reduceErr, g.Broadcast(ctx, v, 0)} {
		if err == nil || err.Error() != g.Err().Error() {
			return fmt.Errorf("a call made after the group failed returned %v, want %w", err, g.Err())
		}
	}
	return nil
}

// testClosePending checks that all ranks get an error if rank 0 closes the group while an all-reduce is pending.
func testClosePending(ctx context.Context, g Group) error {
	if g.Rank() != 0 {
		return awaitFailure(ctx, g, "rank 0", "pending")
	}
	v, err := g.Alloc(10)
	if err != nil {
		return err
	}
	wait, err := g.AllReduce(ctx, v)
	if err != nil {
		return err
	}
	if err := checkErrorContains(g.Close(), "pending"); err != nil {
		return err
	}
	return checkErrorContains(wait(), "pending")
}

func testBroadcastReduceMismatch(ctx context.Context, g Group) error {
	return testMismatch(ctx, g, func(v trainer.Floats, isOutlier bool) error {
		if isOutlier {
			return g.Broadcast(ctx, v.Slice(0, 50), 0)
		}
		return allReduceAndWait(ctx, g, v)
	}, "broadcast of 50 values", "all-reduce", "100 values")
}

func testGatherReduceMismatch(ctx context.Context, g Group) error {
	return testMismatch(ctx, g, func(v trainer.Floats, isOutlier bool) error {
		if isOutlier {
			_, err := g.AllGather(ctx, make([]byte, 7))
			return err
		}
		return allReduceAndWait(ctx, g, v)
	}, "all-gather of 7 bytes", "all-reduce", "100 values")
}

func testLengthMismatch(ctx context.Context, g Group) error {
	return testMismatch(ctx, g, func(v trainer.Floats, isOutlier bool) error {
		if isOutlier {
			v = v.Slice(0, 99)
		}
		return allReduceAndWait(ctx, g, v)
	}, "100 values", "99 values")
}

func testRootMismatch(ctx context.Context, g Group) error {
	return testMismatch(ctx, g, func(v trainer.Floats, isOutlier bool) error {
		if isOutlier {
			return g.Broadcast(ctx, v, g.Size()-1)
		}
		return g.Broadcast(ctx, v, 0)
	}, "from rank 0", fmt.Sprintf("from rank %d", g.Size()-1))
}

func testOffsetMismatch(ctx context.Context, g Group) error {
	return testMismatch(ctx, g, func(v trainer.Floats, isOutlier bool) error {
		if isOutlier {
			return allReduceAndWait(ctx, g, v.Slice(10, 60))
		}
		return allReduceAndWait(ctx, g, v.Slice(20, 70))
	}, "50 values", "Alloc")
}

// testMismatch runs a valid all-reduce followed by secondCall, with isOutlier set on the last rank only. It checks
// that secondCall fails with a mismatch error that contains all of the substrings.
func testMismatch(ctx context.Context, g Group, secondCall func(v trainer.Floats, isOutlier bool) error, substrings ...string) error {
	v, err := g.Alloc(100)
	if err != nil {
		return err
	}
	if err := allReduceAndWait(ctx, g, v); err != nil {
		return err
	}
	lastRank := g.Size() - 1
	return checkMismatch(g, lastRank, secondCall(v, g.Rank() == lastRank), func() error { return secondCall(v, false) }, substrings...)
}

// checkMismatch checks that err reports a mismatch between outlierRank and the other ranks at collective call 2, and
// contains all of the substrings. It also checks that nextCall fails with the same error.
func checkMismatch(g Group, outlierRank int, err error, nextCall func() error, substrings ...string) error {
	substrings = append(substrings, formatRanks([]int{outlierRank})+" called", formatRanksExcept(g, outlierRank)+" called", "call 2:")
	if wrong := checkErrorContains(err, substrings...); wrong != nil {
		return wrong
	}
	if again := nextCall(); again == nil || again.Error() != err.Error() {
		return fmt.Errorf("the call after a collective mismatch returned %v, want %w", again, err)
	}
	return nil
}

// testSkippedCall checks that a mismatch is reported if faultyRank skips the second of three collective calls.
func testSkippedCall(ctx context.Context, g Group, faultyRank int) error {
	v, err := g.Alloc(100)
	if err != nil {
		return err
	}
	if err := g.Broadcast(ctx, v.Slice(0, 7), 0); err != nil {
		return err
	}
	third := func() error {
		_, err := g.AllGather(ctx, make([]byte, 5))
		return err
	}
	if g.Rank() == faultyRank {
		err = third()
	} else {
		err = allReduceAndWait(ctx, g, v)
	}
	return checkMismatch(g, faultyRank, err, third, "all-gather of 5 bytes", "all-reduce of 100 values", "call 1 was broadcast of 7 values")
}

// testExtraCall checks that faultyRank gets an error if it makes an extra collective call while the other ranks leave
// the group.
func testExtraCall(ctx context.Context, g Group, faultyRank int) error {
	if err := trainer.Barrier(ctx, g); err != nil {
		return err
	}
	if g.Rank() != faultyRank {
		return nil
	}
	_, err := g.AllGather(ctx, make([]byte, 9))
	return checkErrorContains(err, "all-gather of 9 bytes", "call 2", "left")
}

// testEarlyExit checks that an all-reduce fails with an error naming faultyRank if that rank leaves the group early.
func testEarlyExit(ctx context.Context, g Group, faultyRank int) error {
	if err := trainer.Barrier(ctx, g); err != nil {
		return err
	}
	if g.Rank() == faultyRank {
		return nil
	}
	v, err := g.Alloc(1000)
	if err != nil {
		return err
	}
	return checkErrorContains(allReduceAndWait(ctx, g, v), fmt.Sprintf("rank %d has left", faultyRank))
}

// testRankFailure makes faultyRank fail while several all-reduces are in flight, and checks that the other ranks
// receive its error.
func testRankFailure(ctx context.Context, g Group, faultyRank int) error {
	v, err := g.Alloc(1 << 20)
	if err != nil {
		return err
	}
	var waits []func() error
	for range 5 {
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return checkErrorContains(err, fmt.Sprintf("rank %d", faultyRank), ErrExpected.Error())
		}
		waits = append(waits, wait)
	}
	if g.Rank() == faultyRank {
		return errors.Join(waits[0](), ErrExpected)
	}
	if err := waits[0](); err != nil {
		return err
	}
	if _, err := g.AllGather(ctx, nil); err == nil {
		return errors.New("AllGather succeeded although a rank had failed")
	}
	return awaitFailure(ctx, g, fmt.Sprintf("rank %d", faultyRank), ErrExpected.Error())
}

// testDeadline checks that the group fails on all ranks if rank 0's context expires while it is waiting for the other
// ranks.
func testDeadline(ctx context.Context, g Group) error {
	if err := trainer.Barrier(ctx, g); err != nil {
		return err
	}
	if g.Rank() != 0 {
		return awaitFailure(ctx, g, "rank 0", "deadline exceeded")
	}
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	_, err := g.AllGather(short, nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("AllGather returned %v, want %w", err, context.DeadlineExceeded)
	}
	if err := checkErrorContains(err, formatRanksExcept(g, 0), "call 2", "not arrived"); err != nil {
		return err
	}
	return awaitFailure(ctx, g, "deadline exceeded")
}

func testCancellation(ctx context.Context, g Group) error {
	if g.Rank() != 0 {
		return awaitFailure(ctx, g, "rank 0", "stopped by the user")
	}
	v, err := g.Alloc(100)
	if err != nil {
		return err
	}
	short, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wait, err := g.AllReduce(short, v)
	if err != nil {
		return err
	}
	cancel(errors.New("stopped by the user"))
	return checkErrorContains(wait(), "stopped by the user", formatRanksExcept(g, 0))
}
