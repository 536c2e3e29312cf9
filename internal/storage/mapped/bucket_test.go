package mapped

import (
	"testing"
	"time"
)

func TestStallTrackerWarnsOnlyOnContinuousStall(t *testing.T) {
	for pause, want := range map[time.Duration]int{0: 1, time.Millisecond: 1, 100 * time.Millisecond: 0} {
		var w stallTracker
		now, warnings := time.Unix(1e9, 0), 0
		for range 100 {
			began := now.Add(pause)
			now = began.Add(100 * time.Millisecond)
			if w.add(began, now) {
				warnings++
			}
		}
		if warnings != want {
			t.Errorf("with pauses of %v: %d warnings, want %d", pause, warnings, want)
		}
	}
}
