//go:build !unix && !windows

package pace

import "time"

// CPUTime returns 0, since these systems don't tell. So all workers seem to wait.
func CPUTime() time.Duration { return 0 }

func contention() float64 { return 1 }
