//go:build unix && !aix

package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// sinceBoot reads the system's monotonic clock, whose starting point is the same for all processes.
func sinceBoot() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic(err) // all of these platforms support CLOCK_MONOTONIC
	}
	return time.Duration(t.Nano())
}
