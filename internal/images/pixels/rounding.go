package pixels

import (
	"math"
	"runtime"
)

// isFused is true if Pillow computes x*y+z with a fused multiply-add on this architecture. C compilers fuse it on
// arm64, but round the product first on x86-64. Some operations therefore produce different pixels on the two
// architectures, and this package matches the one it runs on.
//
// A particular Pillow build may behave differently, so the Python package compares the results before relying on
// them: see python/shardfeed/_deferred/rounding.py.
const isFused = runtime.GOARCH == "arm64"

// MulAdd returns x*y+z, rounded as Pillow does on this processor.
func MulAdd(x, y, z float64) float64 {
	if isFused {
		return math.FMA(x, y, z)
	}
	return float64(x*y) + z
}

// mulAdd32 is the float32 version of MulAdd. There is no float32 math.FMA, so it relies on the Go compiler to fuse
// x*y + z on arm64.
func mulAdd32(x, y, z float32) float32 {
	if isFused {
		return x*y + z
	}
	return float32(x*y) + z
}
