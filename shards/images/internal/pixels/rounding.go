package pixels

import (
	"math"
	"runtime"
)

// isFused says how Pillow rounds x*y+z on this processor. On arm64, C compilers fuse the product
// with the sum, so that it is rounded once. On x86-64, the product is rounded first. So some
// operations give other pixels on the two, and this package follows the one that it runs on.
//
// A build of Pillow may deviate from that. Python compares the results before it uses them: see
// python/shardfeed/_deferred/rounding.py.
const isFused = runtime.GOARCH == "arm64"

// MulAdd returns x*y+z, rounded as Pillow does on this processor.
func MulAdd(x, y, z float64) float64 {
	if isFused {
		return math.FMA(x, y, z)
	}
	return float64(x*y) + z
}

// mulAdd32 is MulAdd for float32. Package math has no such function, but Go's compiler fuses too.
func mulAdd32(x, y, z float32) float32 {
	if isFused {
		return x*y + z
	}
	return float32(x*y) + z
}
