//go:build unix && !aix

package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// sinceBoot returns the time since a moment that is the same for all processes.
func sinceBoot() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic(err) // all these systems have this clock
	}
	return time.Duration(t.Nano())
}
