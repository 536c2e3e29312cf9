package barrier

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// forEachWaiterKind runs test with a new barrier and its two ranks' waiters, for each kind that this system supports.
func forEachWaiterKind(t *testing.T, test func(t *testing.T, b Barrier, waiters [2]Waiter)) {
	needs.Unix(t, "ranks that are processes")
	for kind, isPortable := range map[string]bool{"futex": false, "socket": true} {
		t.Run(kind, func(t *testing.T) {
			if !isPortable && runtime.GOOS != "linux" {
				t.Skip("this system has no futexes")
			}
			b := New(2)
			var waiters [2]Waiter
			for rank := range waiters {
				w, err := b.NewWaiter(rank, isPortable)
				if err != nil {
					t.Fatal(err)
				}
				defer w.Close()
				waiters[rank] = w
			}
			test(t, b, waiters)
		})
	}
}

// Two ranks take turns waking each other. A single missed wake-up would block them for an hour.
func TestNoWakeUpIsMissed(t *testing.T) {
	forEachWaiterKind(t, func(t *testing.T, b Barrier, waiters [2]Waiter) {
		var ranks sync.WaitGroup
		for rank, w := range waiters {
			ranks.Go(func() {
				for turn := uint32(rank); turn < 2000; turn += 2 {
					for count := b.WakeCount(); count != turn; count = b.WakeCount() {
						w.Sleep(count, time.Hour)
					}
					w.Wake()
				}
			})
		}
		done := make(chan struct{})
		go func() {
			ranks.Wait()
			close(done)
		}()
		select {
		case <-done:
		case <-time.After(timeouts.Hang):
			t.Fatalf("a rank missed wake-up %d", b.WakeCount())
		}
	})
}

func TestSleepReturnsAtOnceAfterEarlierWake(t *testing.T) {
	forEachWaiterKind(t, func(t *testing.T, b Barrier, waiters [2]Waiter) {
		count, began := b.WakeCount(), time.Now()
		waiters[1].Wake()
		waiters[0].Sleep(count, timeouts.Hang)
		if elapsed := time.Since(began); elapsed > timeouts.Hang/2 {
			t.Errorf("Sleep took %v", elapsed)
		}
	})
}

// Without a wake-up, Sleep blocks for its whole duration, so a waiting rank does not poll.
func TestSleepBlocksWithoutWake(t *testing.T) {
	forEachWaiterKind(t, func(t *testing.T, b Barrier, waiters [2]Waiter) {
		const total = 100 * time.Millisecond
		calls := 0
		for began := time.Now(); time.Since(began) < total; calls++ {
			waiters[0].Sleep(b.WakeCount(), total)
		}
		if calls > 5 { // signals may interrupt a few calls
			t.Errorf("waiting for %v took %d calls to Sleep", total, calls)
		}
	})
}
