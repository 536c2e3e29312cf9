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

// preemption ends the training with a checkpoint when a scheduler announces with a
// signal that it will end the job.
type preemption struct {
	ctx  context.Context // ends at other signals, and at a scheduler's signal while save is false
	save atomic.Bool     // whether there is something to save
	stop chan struct{}   // closed when the training should stop
	end  func()
}

func newPreemption(ctx context.Context) *preemption {
	p := &preemption{stop: make(chan struct{})}
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p.ctx = inner
	// The signal may come again, from a launcher. Then it must not kill the process.
	again := make(chan os.Signal, 1)
	signal.Notify(again, schedulerSignals...)
	remove := context.AfterFunc(ctx, func() {
		cause := context.Cause(ctx)
		if p.save.Load() && slices.ContainsFunc(schedulerSignals, func(s os.Signal) bool { return cause.Error() == s.String()+signalSuffix }) {
			close(p.stop)
			return
		}
		cancel(cause)
	})
	p.end = func() {
		remove()
		signal.Stop(again)
		cancel(nil)
	}
	return p
}

// signalSuffix ends the causes of signal.NotifyContext.
const signalSuffix = " signal received"

// interrupted returns the error to report for a rank. If a signal ended all
// ranks, that is the signal, and not an error that blames the first rank to
// stop.
func interrupted(ctx context.Context, err error) error {
	other, ok := errors.AsType[*rendezvous.RankError](err)
	if ok && strings.Contains(other.Words, signalSuffix) {
		select {
		case <-ctx.Done(): // this rank got the signal, too
			return context.Cause(ctx)
		case <-time.After(500 * time.Millisecond): // the launcher ends the other ranks after a second
			return err
		}
	}
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, cause) {
		return cause
	}
	return err
}
