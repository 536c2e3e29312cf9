package pixels

import (
	"math"
	"slices"
	"sync"
)

// Blur convolves src with a Gaussian kernel and reflects it at the edges, as torchvision's
// gaussian_blur does. The kernel's sides are odd, and their halves are smaller than the image's.
//
// PyTorch sums floats in an order that depends on the processor. So a value that is very close to
// a tie may differ from torchvision's by 1. Blur itself gives the same bits on every processor.
func Blur(dst, src *Image, kernelWidth, kernelHeight int, sigmaX, sigmaY float64) {
	dst.Reset(src.Width, src.Height)
	b := blurrers.Get().(*blurrer)
	defer blurrers.Put(b)
	b.across = gaussian(b.across[:0], kernelWidth/2, sigmaX)
	b.down = gaussian(b.down[:0], kernelHeight/2, sigmaY)
	b.run(dst, src)
}

// blurBlock is the number of values that the vector code convolves at once.
const blurBlock = 96

var blurrers = sync.Pool{New: func() any { return new(blurrer) }}

// blurrer holds the memory of a blur.
type blurrer struct {
	across, down []tap
	colors       []byte // one line, with 3 bytes for each pixel
	values       []float32
}

// A tap adds two values at the same distance from the center, and multiplies them by weight.
// The first tap of a kernel adds the center to itself.
type tap struct {
	before, after int // offsets of the values
	weight        float32
}

// gaussian appends the taps of a kernel, without offsets. It ends at 5 sigmas, since the weights
// beyond add up to a few millionths at most.
func gaussian(taps []tap, radius int, sigma float64) []tap {
	taps = append(taps, tap{weight: 0.5})
	sum := 1.0
	for i := 1; i <= radius && float64(i) < 5*sigma; i++ {
		weight := bell(float64(i) / sigma)
		taps = append(taps, tap{weight: float32(weight)})
		sum += weight + weight
	}
	for i := range taps {
		taps[i].weight = float32(float64(taps[i].weight) / sum)
	}
	return taps
}

// bell returns exp(-x²/2) for x up to 5. Unlike math.Exp, it gives the same bits on every
// processor. It divides the exponent by 2¹⁶, takes the Padé approximant, and squares it 16 times.
func bell(x float64) float64 {
	square := float64(x * x) // the conversions prevent fused multiply-adds
	y := (1<<18 - square) / (1<<18 + square)
	for range 16 {
		y = float64(y * y)
	}
	return y
}

// run blurs each line across into a ring buffer, and then blurs down the lines of the ring.
func (b *blurrer) run(dst, src *Image) {
	radius := len(b.down) - 1
	lines := 2*radius + 1
	stride := (3*src.Width + blurBlock - 1) / blurBlock * blurBlock
	margin := 3 * (len(b.across) - 1)
	size := (lines+2)*stride + 2*margin
	b.values = slices.Grow(b.values[:0], size)[:size]
	ring := b.values[:lines*stride]
	sums := b.values[lines*stride:][:stride]
	padded := b.values[(lines+1)*stride:]
	clear(padded)
	for i := range b.across {
		b.across[i].before = margin - 3*i
		b.across[i].after = margin + 3*i
	}
	last := src.Height - 1
	next := 0
	for y := range src.Height {
		for ; next <= min(y+radius, last); next++ {
			b.pad(padded, src.Line(next), margin)
			convolve(ring[next%lines*stride:][:stride], padded, b.across)
		}
		for i := range b.down {
			b.down[i].before = max(y-i, i-y) % lines * stride
			b.down[i].after = min(y+i, 2*last-y-i) % lines * stride
		}
		convolve(sums, ring, b.down)
		narrow(dst.Line(y), sums)
	}
}

// pad converts the colors of a line to floats, with a margin of reflected pixels on both sides.
func (b *blurrer) pad(dst []float32, line []byte, margin int) {
	n := len(line) / 4 * 3
	b.colors = slices.Grow(b.colors[:0], n)[:n]
	DropAlpha(b.colors, line)
	widen(dst[margin:], b.colors)
	first, last := margin, margin+n-3
	for i := 3; i <= margin; i += 3 {
		*(*[3]float32)(dst[first-i:]) = [3]float32(dst[first+i:])
		*(*[3]float32)(dst[last+i:]) = [3]float32(dst[last-i:])
	}
}

func widenSlowly(dst []float32, src []byte) {
	for i, v := range src {
		dst[i] = float32(v)
	}
}

func convolveSlowly(dst, src []float32, taps []tap) {
	clear(dst)
	for _, t := range taps {
		before, after := src[t.before:][:len(dst)], src[t.after:][:len(dst)]
		for i := range dst {
			dst[i] += float32(t.weight * (before[i] + after[i])) // the conversion prevents a fused multiply-add
		}
	}
}

// narrowSlowly rounds 3 floats for each pixel of dst.
func narrowSlowly(dst []byte, src []float32) {
	for ; len(dst) >= 4; dst, src = dst[4:], src[3:] {
		for c, v := range src[:3] {
			dst[c] = byte(math.RoundToEven(float64(v)))
		}
	}
}
