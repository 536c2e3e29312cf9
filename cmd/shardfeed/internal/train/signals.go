package train

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// preemptionHandler stops training gracefully, with a checkpoint, when a job scheduler signals that it is about to
// terminate the job.
type preemptionHandler struct {
	ctx     context.Context // canceled with the parent context, except on preemption while canSave is true
	canSave atomic.Bool     // whether training has started with checkpointing enabled
	stop    chan struct{}   // closed when training should save a checkpoint and stop
	cleanup func()
}

func newPreemptionHandler(ctx context.Context) *preemptionHandler {
	p := &preemptionHandler{stop: make(chan struct{})}
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p.ctx = inner
	// A launcher may forward the same signal again. The duplicate must not kill the process.
	duplicates := make(chan os.Signal, 1)
	signal.Notify(duplicates, schedulerSignals...)
	remove := context.AfterFunc(ctx, func() {
		cause := context.Cause(ctx)
		if p.canSave.Load() && slices.ContainsFunc(schedulerSignals, func(s os.Signal) bool { return cause.Error() == s.String()+signalSuffix }) {
			close(p.stop)
			return
		}
		cancel(cause)
	})
	p.cleanup = func() {
		remove()
		signal.Stop(duplicates)
		cancel(nil)
	}
	return p
}

// signalSuffix follows the signal name in the cancellation cause set by signal.NotifyContext.
const signalSuffix = " signal received"

// preferSignalError returns ctx's cancellation cause if err resulted from a signal that this rank received, and err
// otherwise. This avoids blaming the first rank to exit when a signal stopped all ranks.
func preferSignalError(ctx context.Context, err error) error {
	other, ok := errors.AsType[*rendezvous.RankError](err)
	if ok && strings.Contains(other.Words, signalSuffix) {
		select {
		case <-ctx.Done(): // this rank got the signal, too
			return context.Cause(ctx)
		case <-time.After(500 * time.Millisecond): // the launcher stops the remaining ranks after one second
			return err
		}
	}
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, cause) {
		return cause
	}
	return err
}
