//go:build !linux && !darwin

package disk

import "math"

// Free returns math.MaxInt64 and 0, because the amount is unknown.
func Free(string) (free, size int64) { return math.MaxInt64, 0 }

// Shared returns false, because the file system is unknown.
func Shared(string) bool { return false }

// MaxOpen returns a common limit of open files, because the true one is unknown.
func MaxOpen() int { return 1024 }
