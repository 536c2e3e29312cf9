package barrier

import (
	"slices"
	"testing"
	"time"
	"unsafe"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
)

// The barrier lives in memory shared between processes, so its struct sizes must not depend on the word size. The
// per-rank buffers must not overlap each other or the rank states.
func TestSharedMemoryLayout(t *testing.T) {
	if n := unsafe.Sizeof(header{}); n != 64 {
		t.Errorf("the header has %d bytes, want 64", n)
	}
	if n := unsafe.Sizeof(rankState{}); n != 256 {
		t.Errorf("a rankState has %d bytes, want 256", n)
	}
	b := New(3)
	for rank := range 3 {
		for round := range uint64(2) {
			for i := range b.buffer(rank, round) {
				b.buffer(rank, round)[i] = byte(1 + 2*rank + int(round))
			}
		}
	}
	for i, x := range b.buffers[:6*BufferSize] {
		if want := byte(1 + i/BufferSize); x != want {
			t.Fatalf("byte %d of the buffers is %d, want %d: buffers overlap or leave gaps", i, x, want)
		}
	}
	if b.DepartedRanks() != nil || len(b.MissingRanks(0)) != 3 {
		t.Error("the buffers overlap the states")
	}
}

// A message longer than BufferSize is delivered intact over several barrier rounds.
func TestLongMessageSpansSeveralRounds(t *testing.T) {
	b := New(3)
	data := [][]byte{make([]byte, 2*BufferSize+1), nil, make([]byte, BufferSize)}
	for rank, d := range data {
		for i := range d {
			d[i] = byte(i%251 + rank)
		}
		b.Arrive(rank, 0, collective.Op{Kind: collective.AllGather, Length: uint64(len(d))})
	}
	got := b.NewMessages(0)
	for round := range uint64(3) {
		from := int(round) * BufferSize
		for rank, d := range data {
			b.Send(rank, round, d, from)
		}
		if more := b.Receive(round, got, from); more != (round < 2) {
			t.Errorf("Receive in round %d returns more = %v", round, more)
		}
	}
	for rank := range data {
		if !slices.Equal(got[rank], data[rank]) || cap(got[rank]) != len(got[rank]) {
			t.Errorf("the message of rank %d differs from what it sent", rank)
		}
	}
}

// Op returns the collective operation that a rank posted in either the current or the previous barrier round.
func TestOpIsAvailableForPreviousRound(t *testing.T) {
	b := New(1)
	for round := range uint64(5) {
		b.Arrive(0, round, collective.Op{Length: 100 + round})
		b.TryComplete(round, false)
		for r := max(round, 1) - 1; r <= round; r++ {
			if op := b.Op(0, r); op.Length != 100+r {
				t.Errorf("in round %d, the operation of round %d is %v", round, r, op)
			}
		}
		checkState(t, b, round, true, false)
	}
}

func checkState(t *testing.T, b Barrier, round uint64, complete, broken bool) {
	t.Helper()
	if c, br := b.State(round); c != complete || br != broken {
		t.Errorf("round %d: complete %v, broken %v, want %v, %v", round, c, br, complete, broken)
	}
}

func TestRoundCompletesAfterAllRanksArrive(t *testing.T) {
	b := New(2)
	b.Arrive(0, 0, collective.Op{})
	if b.TryComplete(0, false) {
		t.Error("a round completes with one of two ranks")
	}
	if missing := b.MissingRanks(0); !slices.Equal(missing, []int{1}) {
		t.Errorf("MissingRanks returns %v, want [1]", missing)
	}
	checkState(t, b, 0, false, false)
	b.Arrive(1, 0, collective.Op{})
	checkState(t, b, 0, false, false)
	if !b.TryComplete(0, false) || b.TryComplete(0, false) {
		t.Error("TryComplete does not complete the round exactly once")
	}
	checkState(t, b, 0, true, false)
	checkState(t, b, 1, false, false)
	if b.BrokenBy() != -1 {
		t.Errorf("BrokenBy returns %d, want -1", b.BrokenBy())
	}
}

// Abort cancels a barrier round for all ranks and records which ranks were missing, even if they arrive later. It has
// no effect once all ranks have arrived.
func TestAbortRecordsMissingRanks(t *testing.T) {
	const ranks = 130
	b := New(ranks)
	for rank := range ranks {
		b.Arrive(rank, 0, collective.Op{})
	}
	if b.Abort(0, 0, Reason{}) {
		t.Error("Abort stopped a round at which all ranks had arrived")
	}
	b.TryComplete(0, false)
	if b.Abort(0, 0, Reason{}) {
		t.Error("Abort stopped a complete round")
	}
	checkState(t, b, 0, true, false)

	want, op := []int{0, 63, 64, 129}, collective.Op{Kind: 7, Length: 100}
	for rank := range ranks {
		if !slices.Contains(want, rank) {
			b.Arrive(rank, 1, op)
		}
	}
	if missing, _, _ := b.AbortDetails(); missing != nil {
		t.Errorf("AbortDetails returns %v before Abort", missing)
	}
	if !b.Abort(5, 1, Reason{12, time.Minute}) || b.Abort(6, 1, Reason{13, time.Hour}) {
		t.Error("the first Abort fails, or the second one succeeds")
	}
	for _, rank := range want {
		b.Arrive(rank, 1, collective.Op{})
	}
	if b.TryComplete(1, false) {
		t.Error("an aborted round completes")
	}
	checkState(t, b, 1, false, true)
	missing, gotOp, r := b.AbortDetails()
	if !slices.Equal(missing, want) || gotOp != op || r != (Reason{12, time.Minute}) || b.BrokenBy() != 5 {
		t.Errorf("rank %d broke the barrier; AbortDetails returns %v, %v, %v", b.BrokenBy(), missing, gotOp, r)
	}
}

// Break records the first rank that calls it, and afterwards a round completes only if forced. AbortDetails reports
// no missing ranks, even if that rank had started an Abort.
func TestBreak(t *testing.T) {
	b := New(3)
	b.states[1].abort.missing[0] = 4
	b.Break(1)
	b.Break(2)
	if missing, _, _ := b.AbortDetails(); missing != nil || b.BrokenBy() != 1 {
		t.Errorf("rank %d broke the barrier, and %v are missing", b.BrokenBy(), missing)
	}
	for rank := range 3 {
		b.Arrive(rank, 0, collective.Op{})
	}
	if b.Abort(0, 0, Reason{}) || b.TryComplete(0, false) {
		t.Error("Abort or TryComplete succeeds on a broken barrier")
	}
	if !b.TryComplete(0, true) {
		t.Error("TryComplete with force fails")
	}
	checkState(t, b, 0, true, true)
}

func TestLeaveRecordsDepartedRanks(t *testing.T) {
	b := New(4)
	b.Leave(1, true)
	b.Leave(3, true)
	b.Leave(0, false)
	if left, present := b.DepartedRanks(), b.RemainingRanks(); !slices.Equal(left, []int{1, 3}) || !slices.Equal(present, []int{2}) {
		t.Errorf("DepartedRanks returns %v, RemainingRanks %v, want [1 3], [2]", left, present)
	}
	checkState(t, b, 0, false, true)
}
