package barrier

import (
	"runtime"
	"testing"
	"time"
)

// Wake interrupts a Sleep in progress. Sleep also returns immediately if Wake was called after the caller read
// WakeCount.
func TestWakeInterruptsSleep(t *testing.T) {
	b := New(2)
	b.Wake()
	awake := make(chan struct{})
	go func() {
		for wakes := b.WakeCount(); b.WakeCount() == wakes; {
			b.Sleep(wakes, time.Hour)
		}
		close(awake)
	}()
	for b.sleepers.Load() == 0 {
		runtime.Gosched()
	}
	for began := time.Now(); ; b.Wake() {
		select {
		case <-awake:
			b.Sleep(b.WakeCount()-1, time.Hour)
			return
		default:
		}
		if time.Since(began) > 10*time.Second {
			t.Fatal("Wake has not ended Sleep after 10 s")
		}
	}
}
