package augment

import (
	"image"
	"math"

	"github.com/shardfeed/shardfeed/internal/images/canvas"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// maxBoxAttempts is the number of random box sizes that RandomResizedCrop and RandomErasing try before giving up.
const maxBoxAttempts = 10

// sampleBoxSize chooses a random box size. It samples the fraction of the image area uniformly from scale, and the
// aspect ratio (width/height) log-uniformly from ratio. ok is false if fits rejects every attempt.
//
// PyTorch computes the ratio with float32 log and exp, whose last bit depends on the CPU. This function rounds both
// to the nearest float32. In strict mode, it returns an error if a different rounding would produce a different box.
func sampleBoxSize(c *canvas.Canvas, scale, ratio Range, fits func(size image.Point) bool) (size image.Point, ok bool, err error) {
	low := math.Log(float64(float32(ratio[0])))
	high := math.Log(float64(float32(ratio[1])))
	for range maxBoxAttempts {
		area := float64(c.Size().X*c.Size().Y) * scale.sample(c)
		x := c.Rand.Float32()
		exact := math.Exp(float64(torchrand.Between(float32(low), float32(high), x)))
		size = boxSize(area, float32(exact))
		ok = fits(size)
		for _, r := range ratioBounds(low, high, x) {
			if other := boxSize(area, r); other != size && (ok || fits(other)) {
				err = c.Doubt("the size of the random box depends on platform-specific rounding of exp or log")
			}
		}
		if ok || err != nil {
			break
		}
	}
	return size, ok, err
}

func boxSize(area float64, ratio float32) image.Point {
	return image.Pt(round(math.Sqrt(area*float64(ratio))), round(math.Sqrt(area/float64(ratio))))
}

// ratioBounds returns the smallest and largest aspect ratio that PyTorch could compute from the uniform random number
// x, assuming that its log and exp are accurate to within one ULP. low and high are the logarithms of the ratio's
// limits.
func ratioBounds(low, high float64, x float32) [2]float32 {
	least := float32(math.Inf(1))
	largest := -least
	for _, l := range float32Bounds(low) {
		for _, h := range float32Bounds(high) {
			exponent := torchrand.Between(l, h, x)
			least = min(least, exponent)
			largest = max(largest, exponent)
		}
	}
	return [2]float32{float32Bounds(math.Exp(float64(least)))[0], float32Bounds(math.Exp(float64(largest)))[1]}
}

// float32Bounds returns x rounded down and rounded up to a float32.
func float32Bounds(x float64) [2]float32 {
	nearest := float32(x)
	switch {
	case float64(nearest) < x:
		return [2]float32{nearest, math.Nextafter32(nearest, math.MaxFloat32)}
	case float64(nearest) > x:
		return [2]float32{math.Nextafter32(nearest, -math.MaxFloat32), nearest}
	}
	return [2]float32{nearest, nearest}
}

// placeRandomly returns a box of the given size at a random position inside the image. It samples the top coordinate
// before the left one.
func placeRandomly(c *canvas.Canvas, size image.Point) image.Rectangle {
	maxOffset := c.Size().Sub(size)
	top := c.Rand.IntN(maxOffset.Y + 1)
	left := c.Rand.IntN(maxOffset.X + 1)
	return boxAt(image.Pt(left, top), size)
}

func boxAt(corner, size image.Point) image.Rectangle {
	return image.Rectangle{Min: corner, Max: corner.Add(size)}
}
