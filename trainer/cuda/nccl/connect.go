package nccl

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// This file tells a rank that NCCL is connecting, which may take StartTimeout, from one that is frozen, which the
// others report after Timeout. A connecting rank says so through the rendezvous store.

// connectTimeout returns the timeout of a collective operation during which NCCL connects the GPUs, or 0 for none.
func (g *Group) connectTimeout() time.Duration {
	if g.cfg.Timeout == 0 {
		return 0
	}
	return max(g.cfg.Timeout, g.cfg.StartTimeout)
}

// waitForStart waits until NCCL has placed call on the CUDA stream. That can take minutes for any call, because NCCL
// connects the GPUs at the first use of each algorithm, which it chooses by the size of the data.
func (g *Group) waitForStart(ctx context.Context, call *pendingCall) error {
	ctx, cancel := g.withDelayedCancel(ctx)
	defer cancel()
	if timeout := g.connectTimeout(); timeout > 0 {
		timeoutErr := fmt.Errorf("NCCL did not start the operation within %v even though all ranks called it (%w); "+
			"a rank may be hung, or the GPUs may be unable to connect; set NCCL_DEBUG=INFO to see NCCL's log",
			timeout, context.DeadlineExceeded)
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, timeoutErr)
		defer cancel()
		defer time.AfterFunc(g.cfg.Timeout/4, func() { g.announceSlowStart(call) }).Stop()
	}
	err := g.comm.WaitReady(ctx, call.name)
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, cause) {
		return cause // dispatch adds the call's name
	}
	return err
}

// slowStartKey returns the key in the rendezvous store that exists if some rank was slow to start the call.
func (c *pendingCall) slowStartKey() string { return fmt.Sprint("nccl/slow-start/", c.seq) }

// announceSlowStart tells all ranks that NCCL is still connecting this rank for call.
func (g *Group) announceSlowStart(call *pendingCall) {
	if store := g.ranks.Store(); store != nil {
		_ = store.Set(g.ranks.Context(), call.slowStartKey(), nil) // fails only if the group has failed or is closed
	}
}

// listenForSlowStart sets call.hasSlowStart if any rank announces a slow start of call before stop is called. It
// contacts the store only once half of the timeout has passed, so that a normal call causes no traffic.
func (g *Group) listenForSlowStart(call *pendingCall) (stop func()) {
	store := g.ranks.Store()
	if store == nil || g.cfg.Timeout == 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	timer := time.AfterFunc(g.cfg.Timeout/2, func() {
		_, err := store.Get(ctx, call.slowStartKey())
		call.hasSlowStart.Store(err == nil)
	})
	return func() {
		timer.Stop()
		cancel()
	}
}

// setRunning records the oldest call that is running on the GPU. nil means that this call has just ended.
func (g *Group) setRunning(call *pendingCall) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = call
	if call == nil {
		g.lastEnd = time.Now()
	}
}

// lastProgress implements agreement.Group.LastProgress. A rank cannot make its next call while it is connecting.
func (g *Group) lastProgress() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running != nil && g.running.hasSlowStart.Load() {
		return time.Now()
	}
	return g.lastEnd
}
