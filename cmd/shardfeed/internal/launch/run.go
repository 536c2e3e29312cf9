package launch

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	launcher "github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// noticeDelay is how long the ranks may take to exit after a signal before the user is told what the command waits for.
const noticeDelay = 3 * time.Second

// Run runs the ranks until they exit. The first signal must cancel ctx, as [cli.Interruptible] arranges. After that,
// Ctrl-C kills the ranks. A repeated SIGTERM or SIGHUP doesn't, because a scheduler and a wrapper such as timeout(1)
// may each send one while the ranks are saving.
func Run(ctx context.Context, cfg launcher.Config) error {
	received := make(chan os.Signal, 8)
	signal.Notify(received, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(received, syscall.SIGHUP)
	}
	defer signal.Stop(received)
	forRanks, done := make(chan os.Signal), make(chan struct{})
	defer close(done)
	go relaySignals(received, cfg.Signals, forRanks, done)
	cfg.Signals = forRanks
	return launcher.Run(ctx, cfg)
}

// relaySignals copies userSignals to forRanks until done is closed. It also sends os.Kill for each interrupt that
// follows another signal in stopSignals.
func relaySignals(stopSignals, userSignals <-chan os.Signal, forRanks chan<- os.Signal, done <-chan struct{}) {
	var notice <-chan time.Time // nil until the first stop signal
	for {
		var next os.Signal
		select {
		case <-done:
			return
		case next = <-userSignals:
		case <-notice:
			cli.Logf("waiting for the ranks to exit; press Ctrl-C to kill them")
		case s := <-stopSignals:
			if notice == nil {
				notice = time.After(noticeDelay)
			} else if s == os.Interrupt {
				next = os.Kill
			}
		}
		if next == nil {
			continue
		}
		select {
		case forRanks <- next:
		case <-done:
			return
		}
	}
}
