//go:build (!unix && !windows) || aix

package clock

import "time"

// sinceBoot uses the system clock, because there is no other.
func sinceBoot() time.Duration { return time.Duration(time.Now().UnixNano()) }
