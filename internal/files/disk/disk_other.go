//go:build !linux && !darwin

package disk

import "math"

// Free returns math.MaxInt64 and 0, because disk space cannot be determined on this platform.
func Free(string) (free, size int64) { return math.MaxInt64, 0 }

// Shared returns false, because network file systems cannot be detected on this platform.
func Shared(string) bool { return false }

// MaxOpen returns a typical limit on open files, because the actual limit is unknown on this platform.
func MaxOpen() int { return 1024 }
