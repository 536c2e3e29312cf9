package pixels

import (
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

var blurrers = sync.Pool{New: func() any { return new(blurrer) }}

// blurrer holds the memory of a blur.
type blurrer struct {
	across, down []tap
	values       []float32
}

// A tap adds two values at the same distance from the center, and multiplies them by weight.
// The first tap of a kernel adds the center to itself.
type tap struct {
	before, after int // offsets of the values
	weight        float32
}

// gaussian appends the taps of a kernel, without offsets. It omits weights below a millionth of
// the center's.
func gaussian(taps []tap, radius int, sigma float64) []tap {
	taps = append(taps, tap{weight: 0.5})
	sum := 1.0
	for i := 1; i <= radius && float64(i) < 5.3*sigma; i++ {
		weight := bell(float64(i) / sigma)
		taps = append(taps, tap{weight: float32(weight)})
		sum += weight + weight
	}
	for i := range taps {
		taps[i].weight = float32(float64(taps[i].weight) / sum)
	}
	return taps
}

// bell returns exp(-x²/2) for x up to 6. Unlike math.Exp, it gives the same bits on every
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
	radiusX, radiusY := len(b.across)-1, len(b.down)-1
	n := 4 * src.Width
	margin := 4 * radiusX
	lines := 2*radiusY + 1
	size := margin + n + margin + n + lines*n
	b.values = slices.Grow(b.values[:0], size)[:size]
	padded, sums, ring := b.values[:n+2*margin], b.values[n+2*margin:][:n], b.values[2*n+2*margin:]
	for i := range b.across {
		b.across[i].before = margin - 4*i
		b.across[i].after = margin + 4*i
	}
	next := 0
	for y := range src.Height {
		for ; next <= min(y+radiusY, src.Height-1); next++ {
			widenSlowly(padded[margin:margin+n], src.Line(next))
			for i := 4; i <= margin; i += 4 {
				copy(padded[margin-i:][:4], padded[margin+i:])
				copy(padded[margin+n-4+i:][:4], padded[margin+n-4-i:])
			}
			convolveSlowly(ring[next%lines*n:][:n], padded, b.across)
		}
		for i := range b.down {
			b.down[i].before = max(y-i, i-y) % lines * n
			b.down[i].after = min(y+i, 2*(src.Height-1)-y-i) % lines * n
		}
		convolveSlowly(sums, ring, b.down)
		narrowSlowly(dst.Line(y), sums)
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

func narrowSlowly(dst []byte, src []float32) {
	for i, v := range src {
		dst[i] = byte(int32(v + 0.5))
	}
}
