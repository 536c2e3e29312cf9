//go:build !linux && !darwin

package mmap

import "math"

// Memory returns math.MaxInt64, because the amount is unknown.
func Memory() int64 { return math.MaxInt64 }
