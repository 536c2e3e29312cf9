//go:build !unix && !windows

package pace

import "time"

// CPUTime returns 0, because CPU time is unavailable on this platform. As a result, workers appear to be I/O-bound.
func CPUTime() time.Duration { return 0 }

func cpuContention() float64 { return 1 }
