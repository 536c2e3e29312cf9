package cachedir

import (
	"context"
	"os"
	"time"
)

const (
	// After each read of the ledger, the watcher sleeps for pausePerHolder per account that it woke, but at least for
	// watchPause.
	watchPause     = 4 * time.Millisecond
	pausePerHolder = 500 * time.Microsecond

	// Without change notifications, the watcher polls every pollInterval. For alertPeriod after an account has run
	// short of space, it uses the shorter pauses above.
	pollInterval = 50 * time.Millisecond
	alertPeriod  = 2 * time.Second
)

// Demanded returns a channel that is signaled when another account's reservation fails while this account holds disk
// space. The receiver should then call Demand. Signals may be coalesced.
func (a *Account) Demanded() <-chan struct{} { return a.demandSignal }

// startWatch starts the goroutine that watches the ledger, unless it is already running. The caller must hold l.mu.
func (l *ledger) startWatch() {
	if l.stopWatch != nil || l.name == "" {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	l.stopWatch = func() {
		cancel()
		<-stopped
	}
	go func() {
		defer close(stopped)
		l.watch(ctx)
	}()
}

// watch monitors the ledger until ctx is canceled. Whenever an account is short of disk space, it wakes the local
// accounts that could release some.
func (l *ledger) watch(ctx context.Context) {
	changes := newNotifier(l.root)
	defer changes.close()
	var watched *os.File // the file that is registered with the notifier
	var lastDemand time.Time
	for ctx.Err() == nil {
		l.mu.Lock()
		if l.file != watched && l.file != nil && changes.add(l.name) {
			watched = l.file
		}
		notified := l.file != nil && l.file == watched
		l.read()
		woken := l.wakeHolders()
		l.mu.Unlock()

		if woken > 0 {
			lastDemand = time.Now()
		}
		pause := max(watchPause, time.Duration(woken)*pausePerHolder)
		if !notified && time.Since(lastDemand) > alertPeriod {
			pause = pollInterval
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
		if notified {
			changes.wait(ctx)
		}
	}
}

// wakeHolders signals the local accounts that hold disk space, if any account is short of space. It returns the
// number of accounts signaled.
func (l *ledger) wakeHolders() (woken int) {
	if shortfall, _ := l.mostUrgentDemand(func(*accountRecord) bool { return true }); shortfall == 0 {
		return 0
	}
	for _, a := range l.accounts {
		if a.record.Held > 0 {
			woken++
			select {
			case a.demandSignal <- struct{}{}:
			default:
			}
		}
	}
	return woken
}
