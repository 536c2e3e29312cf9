package images

import (
	"encoding/binary"
	"image"
)

// A pixel is packed into a uint64 with 21 bits for each channel, so that one
// multiplication applies a weight to all three.
const (
	channelBits = 21
	packedOnes  = 1 | 1<<channelBits | 1<<(2*channelBits)
)

func pack(a, b, c byte) uint64 {
	return uint64(a) | uint64(b)<<channelBits | uint64(c)<<(2*channelBits)
}

func clamp(i, n int) int { return min(max(i, 0), n-1) }

// readYCbCr returns n pixels of m, starting at (x, y), each packed into a uint64.
//
// It interpolates the chroma like libjpeg's "fancy upsampling" (jdsample.c): where two pixels share a sample, that
// sample has weight 3/4, and the next nearest has weight 1/4. For 4:2:0 subsampling, oddBias/16 is added to every
// second pixel for rounding. libjpeg uses an oddBias of 7, and libwebp uses 8.
func (c *codec) readYCbCr(m *image.YCbCr, x, y, n int, oddBias uint64) []uint64 {
	c.line = ensureLen(c.line, n)
	line := c.line
	var dx, dy int                                                // log2 of the chroma subsampling factors
	even, odd := uint64(8*packedOnes), uint64(oddBias*packedOnes) // rounding biases for even and odd pixels
	switch m.SubsampleRatio {
	case image.YCbCrSubsampleRatio422:
		dx, even, odd = 1, 4*packedOnes, 8*packedOnes
	case image.YCbCrSubsampleRatio420:
		dx, dy = 1, 1
	case image.YCbCrSubsampleRatio440:
		dy = 1
	case image.YCbCrSubsampleRatio411:
		dx = 2
	case image.YCbCrSubsampleRatio410:
		dx, dy = 2, 1
	}
	near := y >> dy
	far := near
	if dy == 1 && dx < 2 {
		far = clamp(near-1+y%2*2, (m.Rect.Dy()+1)/2)
	}
	// sums contains the vertically interpolated chroma samples, multiplied by 4. It starts one sample before x.
	width := (m.Rect.Dx() + 1<<dx - 1) >> dx
	first, end := x>>dx-1, (x+len(line)-1)>>dx+2
	c.chroma = ensureLen(c.chroma, end-first)
	sums := c.chroma
	for i := range sums {
		k := clamp(first+i, width)
		n, f := near*m.CStride+k, far*m.CStride+k
		sums[i] = 3*pack(0, m.Cb[n], m.Cr[n]) + pack(0, m.Cb[f], m.Cr[f])
	}
	luma := m.Y[y*m.YStride+x:][:len(line)]
	if dx != 1 {
		round := uint64(1+y%2) * packedOnes
		for i, v := range luma {
			line[i] = uint64(v) | (sums[(x+i)>>dx-first]+round)/4&(255*packedOnes)
		}
		return line
	}
	left, sum := sums[0], sums[1]
	for i, right := range sums[2:] { // each chroma sample covers pixels k and k+1
		k := 2*i - x%2
		if k >= 0 {
			line[k] = uint64(luma[k]) | (3*sum+left+even)/16&(255*packedOnes)
		}
		if k+1 < len(line) {
			line[k+1] = uint64(luma[k+1]) | (3*sum+right+odd)/16&(255*packedOnes)
		}
		left, sum = sum, right
	}
	return line
}

// toRGB converts a line of packed YCbCr pixels to opaque RGBA, stores them in rgb, and returns rgb. It uses the JFIF
// formula, as implemented in libjpeg's jdcolor.c.
func toRGB(rgb []byte, line []uint64) []byte {
	const half = 1 << 15
	for x, v := range line {
		y, cb, cr := int32(v&255), int32(v>>channelBits&255)-128, int32(v>>(2*channelBits)&255)-128
		r := y + (91881*cr+half)>>16
		g := y + (-22554*cb-46802*cr+half)>>16
		b := y + (116130*cb+half)>>16
		if uint32(r|g|b) > 255 {
			r, g, b = min(max(r, 0), 255), min(max(g, 0), 255), min(max(b, 0), 255)
		}
		binary.LittleEndian.PutUint32(rgb[4*x:], uint32(r|g<<8|b<<16)|255<<24)
	}
	return rgb
}
