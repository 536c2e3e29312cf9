package nccl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// This file bounds the waits with which a group ends. Neither NCCL nor CUDA has timeouts, so a frozen rank or a hung
// GPU would otherwise keep the process alive, and hide the error.

const (
	// hungGPUTimeout is how long the GPU may take to finish its queued work once the group has failed. A healthy
	// group that is closing allows at least as long.
	hungGPUTimeout = 10 * time.Second
	// abortDelay is how long handleFailure leaves NCCL running. It exceeds abortGracePeriod and the delay of
	// withDelayedCancel, so that calls that can still succeed do so.
	abortDelay = 2 * time.Second
	// minDestroyTimeout is the least time that NCCL gets to destroy a communicator.
	minDestroyTimeout = 5 * time.Second
)

// handleFailure waits until the group fails or is closed. After a failure, it aborts NCCL, and abandons the GPU if that
// does not finish its work. This unblocks the program wherever it is waiting for the GPU, even outside this package.
func (g *Group) handleFailure() {
	defer close(g.failureHandled)
	select {
	case <-g.Failed():
	case <-g.watchDone:
	}
	cause := g.ranks.PeekErr()
	if cause == nil {
		return
	}
	device := g.e.Device
	watchdog := time.AfterFunc(hungGPUTimeout, func() {
		problem := fmt.Sprintf("did not finish its queued work within %v after the process group failed", hungGPUTimeout)
		slog.Warn(fmt.Sprintf("nccl: GPU %d of rank %d %s; check with nvidia-smi whether it is hung", device.Info().Ordinal, g.Rank(), problem))
		device.Abandon(fmt.Errorf("it %s: %w", problem, cause))
	})
	defer watchdog.Stop()
	select {
	case <-g.watchDone:
	case <-time.After(abortDelay):
	}
	if err := g.abortNCCL(); errors.Is(err, context.DeadlineExceeded) {
		slog.Warn(fmt.Sprintf("rank %d continues without waiting for NCCL: %v", g.Rank(), err))
	}
	// Only the end of these waits matters. If the GPU has failed, later calls report that.
	_ = device.Sync(context.Background())
	if g.stream != (cuda.Stream{}) {
		_ = device.Await(context.Background(), func(t *cuda.Thread) (*cuda.Event, error) { return t.Record(g.stream) })
	}
}

// abortNCCL logs why the group has failed, and aborts the communicator, if there is one.
func (g *Group) abortNCCL() error {
	if g.comm == nil {
		return nil
	}
	return g.comm.Abort(g.ranks.PeekErr())
}

// finishPendingCalls waits for the calls that are running on the GPU, and for the watch goroutine to exit. If that
// takes too long, it aborts the group and returns an error.
func (g *Group) finishPendingCalls() error {
	close(g.pending)
	timeout := max(g.cfg.Timeout, hungGPUTimeout)
	select {
	case <-g.watchDone:
		return nil
	case <-time.After(timeout):
	}
	err := fmt.Errorf("nccl: a collective operation was still running %v after rank %d closed the process group (%w); "+
		"a rank or a GPU may be hung", timeout, g.Rank(), context.DeadlineExceeded)
	isFirstError := g.ranks.Abort(err)
	<-g.watchDone
	if !isFirstError {
		return nil
	}
	return err
}

// abandonGPUIfHung calls wait, which may block until the GPU has finished its queued work. If the group has a Timeout,
// and wait takes longer, the GPU is abandoned, which makes wait return.
func (g *Group) abandonGPUIfHung(wait func() error) error {
	if g.cfg.Timeout > 0 {
		timeout := max(g.cfg.Timeout, hungGPUTimeout)
		watchdog := time.AfterFunc(timeout, func() {
			g.e.Device.Abandon(fmt.Errorf("its queued work did not finish within %v after the process group was closed (%w); "+
				"check with nvidia-smi whether the GPU is hung, or set a longer timeout", timeout, context.DeadlineExceeded))
		})
		defer watchdog.Stop()
	}
	return wait()
}

// destroyNCCL destroys the communicator of a healthy group, if there is one.
func (g *Group) destroyNCCL() error {
	if g.comm == nil {
		return nil
	}
	timeout := max(g.cfg.Timeout, minDestroyTimeout)
	timeoutErr := fmt.Errorf("NCCL did not shut down within %v (%w); another rank may be hung, or may not have called Close yet",
		timeout, context.DeadlineExceeded)
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, timeoutErr)
	defer cancel()
	err := g.comm.Close(ctx)
	// Without a Timeout, rank 0 may take as long as it needs before it calls Close, for example to save a model. An
	// error here would make the launcher kill it.
	mayBeWaitingForRank0 := g.cfg.Timeout == 0 && g.Rank() != 0
	if mayBeWaitingForRank0 && errors.Is(err, timeoutErr) {
		slog.Warn(fmt.Sprintf("rank %d continues without waiting for NCCL: %v", g.Rank(), err))
		return nil
	}
	return err
}
