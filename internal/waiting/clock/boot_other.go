//go:build (!unix && !windows) || aix

package clock

import "time"

// sinceBoot falls back to the wall clock, because no system-wide monotonic clock is available on this platform.
func sinceBoot() time.Duration { return time.Duration(time.Now().UnixNano()) }
