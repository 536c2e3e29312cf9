package cachedir

import (
	"context"
	"os"
	"time"
)

const (
	// The watcher rests after each look at the ledger, and longer for each account that it has woken.
	watchPause     = 4 * time.Millisecond
	pausePerHolder = 500 * time.Microsecond

	// If the system can't report changes, the watcher polls. It does so without a further pause for
	// alertPeriod after any account has lacked room.
	pollInterval = 50 * time.Millisecond
	alertPeriod  = 2 * time.Second
)

// Demanded returns a channel that tells an account with room to call Demand. It gets a value each
// time that another account is refused room. Several refusals may give one value.
func (a *Account) Demanded() <-chan struct{} { return a.demanded }

// startWatch starts the watcher, unless it runs. The caller holds l.mu.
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

// watch wakes the accounts that hold room when others lack it. It sleeps until the ledger changes.
func (l *ledger) watch(ctx context.Context) {
	changes := newNotifier(l.root)
	defer changes.close()
	var watched *os.File // the file that changes reports on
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

// wakeHolders wakes the accounts that hold room, if any account lacks room. It returns their number.
func (l *ledger) wakeHolders() (woken int) {
	if lacking, _ := l.mostUrgent(func(*accountRecord) bool { return true }); lacking == 0 {
		return 0
	}
	for _, a := range l.accounts {
		if a.own.Held > 0 {
			woken++
			select {
			case a.demanded <- struct{}{}:
			default:
			}
		}
	}
	return woken
}
