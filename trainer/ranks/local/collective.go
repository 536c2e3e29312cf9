package local

import (
	"cmp"
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/barrier"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/sum"
)

// call is a collective operation that this rank has started.
type call struct {
	ctx context.Context
	collective.Op
	vector []float32 // buffer to all-reduce or broadcast
	input  []byte    // this rank's all-gather input
	result *[][]byte // where to store the all-gather result
}

// startVectorOp queues the all-reduce or broadcast op on v, which must come from Alloc. It returns the operation's
// sequence number.
func (g *Group) startVectorOp(ctx context.Context, v trainer.Floats, op collective.Op) (seq uint64, err error) {
	op.Length = uint64(v.Len())
	if v.Len() > 0 {
		var ok bool
		g.mu.Lock()
		op.Offset, ok = g.arenas[g.rank].Offset(v.Host)
		g.mu.Unlock()
		if !ok {
			return 0, fmt.Errorf("local: %v: the buffer is not accessible to the other ranks; "+
				"allocate it with this group's Alloc method", op)
		}
	}
	return g.start(call{ctx: ctx, Op: op, vector: v.Host})
}

func (g *Group) start(c call) (seq uint64, err error) {
	if seq, err = g.queue.Start(c); err == collective.ErrClosed {
		err = fmt.Errorf("local: %v: %w", c.Op, err)
	}
	return seq, err
}

// run executes the collective call c. seq is its sequence number, for error messages. Any error marks the group as
// failed.
func (g *Group) run(c call, seq uint64) (err error) {
	if c.Kind == collective.AllGather {
		err = g.allGather(c, seq)
	} else {
		err = g.runVectorOp(c, seq)
	}
	g.fail(err)
	g.lastOp = c.Op
	return err
}

// runVectorOp executes an all-reduce or a broadcast. Ranks access each other's buffers directly, so it waits at the
// barrier both before and after the operation.
func (g *Group) runVectorOp(c call, seq uint64) error {
	if err := g.waitAtBarrier(c.ctx, c.Op, seq, false); err != nil {
		return err
	}
	if err := g.checkOps(seq); err != nil {
		return err
	}
	var err error
	if c.Kind == collective.AllReduce {
		if err = g.reducePart(c); err != nil {
			g.failAndNotify(err)
		}
	} else if g.rank != int(c.Root) {
		copy(c.vector, g.arenas[c.Root].At(c.Offset, c.Length))
	}
	// Goroutine ranks always reach this point, so wait for them even if the group has failed. That way, no rank
	// reuses its buffer while another is accessing it. Processes cannot do this, because one of them may have died.
	return cmp.Or(err, g.waitAtBarrier(c.ctx, c.Op, seq, !g.isMultiProcess))
}

// reducePart performs this rank's share of an all-reduce: it sums its assigned index range across all ranks' vectors,
// and writes the result back to each vector.
func (g *Group) reducePart(c call) error {
	parts := g.size
	if g.sumAcrossMachines != nil {
		parts = g.numParts
	}
	if g.rank >= parts {
		return nil
	}
	lo, hi := sum.Partition(int(c.Length), g.rank, parts)
	if lo == hi {
		return nil
	}
	g.vectors = g.vectors[:0]
	for _, a := range g.arenas {
		g.vectors = append(g.vectors, a.At(c.Offset, c.Length)[lo:hi])
	}
	defer clear(g.vectors)
	if g.sumAcrossMachines == nil {
		sum.AllReduce(g.vectors)
		return nil
	}
	sum.Reduce(g.vectors, g.rank)
	total := g.vectors[g.rank]
	if err := g.sumAcrossMachines(c.ctx, total); err != nil {
		return err
	}
	for rank, v := range g.vectors {
		if rank != g.rank {
			copy(v, total)
		}
	}
	return nil
}

// allGather executes an all-gather through the barrier's fixed-size message buffers. It uses as many barrier rounds
// as the longest message requires.
func (g *Group) allGather(c call, seq uint64) error {
	var all [][]byte
	for from, more := 0, true; more; from += barrier.BufferSize {
		round := g.round
		g.barrier.Send(g.rank, round, c.input, from)
		if err := g.waitAtBarrier(c.ctx, c.Op, seq, false); err != nil {
			return err
		}
		if all == nil {
			if err := g.checkOps(seq); err != nil {
				return err
			}
			all = g.barrier.NewMessages(round)
		}
		more = g.barrier.Receive(round, all, from)
	}
	*c.result = all
	return nil
}

// checkOps returns an error if the ranks announced different operations in the last barrier round. All ranks get the
// same error, which includes the call's sequence number seq.
func (g *Group) checkOps(seq uint64) error {
	mismatch := g.barrier.Mismatch(g.round - 1)
	if mismatch == "" {
		return nil
	}
	if seq > 1 {
		mismatch += fmt.Sprintf("; call %d was %v on all ranks", seq-1, g.lastOp)
	}
	return fmt.Errorf("local: collective mismatch at call %d: %s; "+
		"all ranks must make the same calls in the same order, including calls to Alloc", seq, mismatch)
}
