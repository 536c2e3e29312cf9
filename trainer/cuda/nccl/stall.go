package nccl

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"
)

// A step has no agreement on each collective that would reveal a frozen rank or a hung GPU. So a rank whose step is
// stalled says so in the rendezvous store, and a timeout names the ranks that have not.

// stall tracks how long the watch goroutine has seen no progress in a call.
type stall struct {
	since time.Time

	// These fields are used only for a step.
	finishedParts         int
	hasAnnounced, checked bool // whether this rank has announced the stall, and has looked for silent ranks
}

// announceDelay is the longest that a stall goes unannounced. It also applies without a timeout, since other ranks may
// have one.
const announceDelay = time.Second

// headStart delays the timeout of a running call. If the program is already waiting for its next call, that one times
// out first, and its error names the rank.
const headStart = time.Second

// checkStep updates s for a step, and returns an error if the GPU has failed, or the step has timed out because of other ranks.
func (g *Group) checkStep(call *pendingCall, s *stall) error {
	if isAdvancing, err := g.isAdvancing(call, s); err != nil {
		return fmt.Errorf("nccl: %s: %w", call.name, err)
	} else if isAdvancing {
		s.since, s.checked = time.Now(), false
	}
	store, elapsed := g.ranks.Store(), time.Since(s.since)
	if store == nil {
		return nil
	}
	if !s.hasAnnounced && elapsed > min(announceDelay, cmp.Or(g.cfg.Timeout/2, announceDelay)) {
		s.hasAnnounced = true
		// This fails only if the group has failed or is closed.
		_ = store.Set(g.ranks.Context(), stallKey(g.Rank()), strconv.AppendUint(nil, call.seq, 10))
	}
	hasTimedOut := g.cfg.Timeout > 0 && elapsed > g.cfg.Timeout+headStart
	if !hasTimedOut || s.checked || call.hasSlowStart.Load() {
		return nil
	}
	s.checked = true
	if silent := g.silentRanks(call); len(silent) > 0 {
		return g.ranks.FailTimedOut(call.name, silent)
	}
	return nil
}

// isAdvancing reports whether a part of the step has finished since the last call, or this rank's GPU is still
// computing the statistics that come next.
func (g *Group) isAdvancing(call *pendingCall, s *stall) (bool, error) {
	g.mu.Lock()
	parts := call.parts
	g.mu.Unlock()
	before := s.finishedParts
	for ; s.finishedParts < len(parts); s.finishedParts++ {
		if done, err := g.comm.HasReached(parts[s.finishedParts].end); err != nil {
			return false, err
		} else if !done {
			break
		}
	}
	if s.finishedParts > before {
		return true, nil
	}
	waiting := parts[s.finishedParts:]
	if len(waiting) == 0 || !waiting[0].isStatistics {
		return false, nil
	}
	isReady, err := g.comm.HasReached(waiting[0].ready)
	return !isReady, err
}

// stallKey returns the key under which a rank stores the number of its latest stalled step.
func stallKey(rank int) string { return fmt.Sprint("nccl/stalled/", rank) }

// silentRanks returns the ranks that have not announced that call is stalled.
func (g *Group) silentRanks(call *pendingCall) (silent []int) {
	ctx, cancel := context.WithTimeout(g.ranks.Context(), time.Second)
	defer cancel()
	isStalled := make([]bool, g.Size())
	var lookups sync.WaitGroup
	for rank := range isStalled {
		lookups.Go(func() {
			seq, err := g.ranks.Store().Get(ctx, stallKey(rank))
			isStalled[rank] = err == nil && string(seq) == strconv.FormatUint(call.seq, 10)
		})
	}
	lookups.Wait()
	if !isStalled[g.Rank()] {
		return []int{0} // rank 0 runs the store, which has not even returned this rank's announcement
	}
	for rank, ok := range isStalled {
		if !ok {
			silent = append(silent, rank)
		}
	}
	return silent
}
