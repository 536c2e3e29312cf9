package fastjpeg

import (
	"image"
	"math/bits"
	"slices"

	"golang.org/x/sys/cpu"
)

// margin is the number of padding bytes before and after each line of a plane. SIMD loads and stores may extend into
// the padding.
const margin = 32

// plane stores the samples of one color component (Y, Cb or Cr) for the decoded region of a JPEG image.
type plane struct {
	samples   []byte
	stride    int
	blockSize int         // the width and height of a decoded block: 8 samples, or fewer when downscaling
	mcuSize   image.Point // the size of a minimum coded unit (MCU), in samples
	origin    image.Point // the position of the first stored sample within the whole component
}

// samplesAt returns the plane's samples starting at (x, y). The coordinates are relative to the whole image, not the
// decoded region.
func (p *plane) samplesAt(x, y int) []byte {
	return p.samples[(y-p.origin.Y)*p.stride+margin+x-p.origin.X:]
}

// Decoder decodes JPEG files, reusing its buffers between calls. The zero value is ready to use.
type Decoder struct {
	buffers           *buffers
	scan              scanReader
	progressive       progressiveReader
	planes            [3]plane
	isGray            bool
	extreme           bool
	sampling          image.Point // the horizontal and vertical chroma subsampling factors
	interpolateChroma bool        // whether chroma is upsampled by interpolation rather than repetition
	chromaSize        image.Point // the size of the whole image's chroma planes
	line              []byte
	cb, cr            []byte // the upsampled chroma of one line
}

// buffers contains the DCT coefficients and quantization tables. It is allocated separately from the Decoder, so that
// it is aligned for SIMD access.
type buffers struct {
	blocks, skipped [maxBlocks]pair
	quant           [3]pair
}

// Available reports whether the processor has the instructions that a Decoder needs.
func Available() bool { return cpu.X86.HasAVX2 && cpu.X86.HasBMI2 }

// Decode decodes a region of a JPEG file, and reports whether it succeeded. The image is shrunk by the factor
// downscale (1, 2, 4 or 8), and region refers to the downscaled image. Decode does not retain file.
func (d *Decoder) Decode(file []byte, region image.Rectangle, downscale int) bool {
	var h header
	rest, ok := h.parse(file)
	defer func() { d.scan.rest = nil }()
	whole := coveringCells(image.Rectangle{Max: h.size}, image.Pt(downscale, downscale))
	if !ok || !Available() {
		return false
	}
	if region.Empty() || !region.In(whole) {
		return false
	}
	mcuSize := h.blocks[0].Mul(8 / downscale)
	allMCUs := coveringCells(whole, mcuSize)
	neededMCUs := coveringCells(region.Inset(-1), mcuSize).Intersect(allMCUs) // chroma is interpolated from neighbors
	if h.isProgressive {
		ok = d.decodeProgressive(&h, rest, allMCUs, neededMCUs, downscale)
	} else {
		ok = d.decodeBaseline(&h, rest, allMCUs, neededMCUs, downscale)
	}
	if !ok {
		return false
	}
	for i := 1; i < h.components(); i++ {
		d.planes[i].repeatEdges(neededMCUs.Min.X == 0, neededMCUs.Max.X == allMCUs.Max.X, d.chromaSize.X)
	}
	return true
}

// decodeBaseline reads the only scan of a baseline file from rest, and transforms neededMCUs into d.planes.
func (d *Decoder) decodeBaseline(h *header, rest []byte, allMCUs, neededMCUs image.Rectangle, downscale int) bool {
	if !d.scan.begin(h, rest) {
		return false
	}
	d.prepare(h, neededMCUs, downscale)
	for y := range allMCUs.Max.Y {
		for x := range allMCUs.Max.X {
			inside, half, to := image.Pt(x, y).In(neededMCUs), (x-neededMCUs.Min.X)&1, &d.buffers.skipped
			if inside {
				to = &d.buffers.blocks
			}
			if !d.scan.readMCU(to, half) {
				return false
			}
			if inside && (half == 1 || x == neededMCUs.Max.X-1) {
				d.transform(h.components(), x-half, y)
			}
		}
	}
	return d.scan.isAtEndOfImage()
}

// decodeProgressive reads the scans of a progressive file from rest, and transforms neededMCUs into d.planes. It
// rejects extreme coefficients, which indicate corruption.
func (d *Decoder) decodeProgressive(h *header, rest []byte, allMCUs, neededMCUs image.Rectangle, downscale int) bool {
	if !d.progressive.read(h, rest, allMCUs.Max, neededMCUs) {
		return false
	}
	d.prepare(h, neededMCUs, downscale)
	for y := neededMCUs.Min.Y; y < neededMCUs.Max.Y; y++ {
		for x := neededMCUs.Min.X; x < neededMCUs.Max.X; x += 2 {
			for half := range min(2, neededMCUs.Max.X-x) {
				d.progressive.copyMCU(&d.buffers.blocks, half, x+half, y)
			}
			d.transform(h.components(), x, y)
		}
	}
	return !d.extreme
}

// HasExtremeCoefficients reports whether the last decoded region had DCT coefficients far outside the range of real
// images, which corruption can cause. Its pixels may then differ from libjpeg-turbo's. Downscaled blocks are not
// checked.
func (d *Decoder) HasExtremeCoefficients() bool { return d.extreme }

// coveringCells returns the range of grid cells that r overlaps, in a grid with the given cell size.
func coveringCells(r image.Rectangle, cell image.Point) image.Rectangle {
	return image.Rect(r.Min.X/cell.X, r.Min.Y/cell.Y, (r.Max.X+cell.X-1)/cell.X, (r.Max.Y+cell.Y-1)/cell.Y)
}

// prepare allocates the sample planes for the given rectangle of MCUs (minimum coded units), and sets up the
// quantization tables and chroma upsampling from header h.
func (d *Decoder) prepare(h *header, mcus image.Rectangle, downscale int) {
	if d.buffers == nil {
		d.buffers = new(buffers)
	}
	clear(d.buffers.blocks[:])
	d.extreme = false
	for i := range h.components() {
		p, quant := &d.planes[i], &d.buffers.quant[i]
		p.blockSize = decodedBlockSize(h.blocks[0], h.blocks[i], downscale)
		p.mcuSize = h.blocks[i].Mul(p.blockSize)
		p.origin, p.stride = image.Pt(mcus.Min.X*p.mcuSize.X, mcus.Min.Y*p.mcuSize.Y), mcus.Dx()*p.mcuSize.X+2*margin
		p.samples = ensureLen(p.samples, p.stride*mcus.Dy()*p.mcuSize.Y)
		for k, q := range h.quant[h.frame[3*i+2]] {
			quant[positions[k]], quant[positions[k]+8] = int16(q), int16(q)
		}
	}
	d.isGray = h.components() == 1
	if d.isGray {
		return
	}
	luma, chroma := d.planes[0].mcuSize, d.planes[1].mcuSize
	d.sampling = image.Pt(luma.X/chroma.X, luma.Y/chroma.Y)
	d.chromaSize = coveringCells(image.Rectangle{Max: h.size}, d.sampling.Mul(downscale)).Max
	// These are the cases in which libjpeg-turbo interpolates.
	d.interpolateChroma = downscale < 8 && d.sampling.Y <= 2 && (d.sampling.X == 1 || d.sampling.X == 2 && d.chromaSize.X > 2)
}

// decodedBlockSize returns the side length of a component's 8×8 blocks after downscaling. luma and blocks are the
// JPEG sampling factors of the luma and of that component. As in libjpeg-turbo, chroma that is subsampled in both
// directions is downscaled less than luma.
func decodedBlockSize(luma, blocks image.Point, downscale int) int {
	return min(8, 8/downscale*min(luma.X/blocks.X, luma.Y/blocks.Y))
}

// transform applies the inverse DCT to the MCUs at (x, y) and (x+1, y), and stores the samples in d.planes. If the
// second MCU is outside the decoded region, its samples are written to the planes' padding.
func (d *Decoder) transform(components, x, y int) {
	blocks := d.buffers.blocks[:]
	for i := range components {
		p := &d.planes[i]
		samples := p.samplesAt(x*p.mcuSize.X, y*p.mcuSize.Y)
		quant := &d.buffers.quant[i]
		for top := 0; top < p.mcuSize.Y; top += p.blockSize {
			for left := 0; left < p.mcuSize.X; left += p.blockSize {
				dst := samples[top*p.stride+left:]
				if p.blockSize == 8 {
					extreme := idct(dst[:7*p.stride+p.mcuSize.X+8], p.mcuSize.X, p.stride, &blocks[0], quant, idctWeights)
					d.extreme = d.extreme || extreme
				} else {
					idctReduced(dst, p.mcuSize.X, p.stride, &blocks[0], quant, p.blockSize)
				}
				blocks = blocks[1:]
			}
		}
	}
}

// repeatEdges copies the outermost sample of each line into the padding, so that chroma interpolation has a neighbor
// at the image border. left and right select the edges, and width is the full image width in samples.
func (p *plane) repeatEdges(left, right bool, width int) {
	for line := range slices.Chunk(p.samples, p.stride) {
		if left {
			line[margin-1] = line[margin]
		}
		if right {
			end := margin + width - p.origin.X
			line[end] = line[end-1]
		}
	}
}

// Line returns n RGBA pixels of the decoded region, starting at (x, y). They are valid until the next call.
func (d *Decoder) Line(x, y, n int) []byte {
	odd := x % 2
	x, n = x-odd, n+odd
	paddedLen := (n + 31) &^ 31
	d.line = ensureLen(d.line, 4*paddedLen)
	luma, cb, cr := d.planes[0].samplesAt(x, y)[:paddedLen], &d.planes[1], &d.planes[2]
	switch {
	case d.isGray:
		convertGray(d.line, luma)
	case d.sampling == image.Pt(1, 1):
		convert(d.line, luma, cb.samplesAt(x, y)[:paddedLen], cr.samplesAt(x, y)[:paddedLen])
	case d.sampling.X == 1 || !d.interpolateChroma:
		d.cb = ensureLen(d.cb, paddedLen)
		d.cr = ensureLen(d.cr, paddedLen)
		d.upsample(d.cb[:n], cb, x, y)
		d.upsample(d.cr[:n], cr, x, y)
		convert(d.line, luma, d.cb, d.cr)
	case d.sampling.Y == 1:
		convertHalved(d.line, luma, cb.samplesAt(x/2-1, y), cr.samplesAt(x/2-1, y), 0, 4, 8)
	default:
		near, far := d.chromaLines(y)
		_ = cb.samplesAt(x/2-1, far)[paddedLen/2+1]
		convertHalved(d.line, luma, cb.samplesAt(x/2-1, near), cr.samplesAt(x/2-1, near), (far-near)*cb.stride, 8, 7)
	}
	return d.line[4*odd : 4*n]
}

// chromaLines returns the indices of the nearest and second-nearest chroma lines to image line y, for chroma that is
// vertically subsampled by 2.
func (d *Decoder) chromaLines(y int) (near, far int) {
	near = y / 2
	return near, min(max(near-1+y%2*2, 0), d.chromaSize.Y-1)
}

// upsample fills dst with one sample of chroma plane p per pixel, starting at pixel (x, y). It handles the uncommon
// subsampling modes that have no SIMD implementation.
func (d *Decoder) upsample(dst []byte, p *plane, x, y int) {
	if !d.interpolateChroma {
		shift := bits.TrailingZeros(uint(d.sampling.X))
		line := p.samplesAt(x>>shift, y/d.sampling.Y)
		skip := x % d.sampling.X
		for i := range dst {
			dst[i] = line[(skip+i)>>shift]
		}
		return
	}
	near, far := d.chromaLines(y)
	nearLine, farLine := p.samplesAt(x, near)[:len(dst)], p.samplesAt(x, far)[:len(dst)]
	round := 1 + y%2
	for i := range dst {
		dst[i] = byte((3*int(nearLine[i]) + int(farLine[i]) + round) >> 2)
	}
}

func ensureLen[T any](s []T, n int) []T { return slices.Grow(s[:0], n)[:n] }

// convert converts YCbCr samples to RGBA pixels in dst. The number of pixels must be a multiple of 32.
//
//go:noescape
func convert(dst, luma, cb, cr []byte)

//go:noescape
func convertGray(dst, luma []byte)

// convertHalved converts YCbCr samples to RGBA like convert, but for chroma at half the horizontal resolution. cb and
// cr must start one sample before the first pixel.
//
// Chroma is interpolated in both directions, with weight 3/4 for the nearest sample and 1/4 for the second nearest.
// far is the byte offset to the second-nearest chroma line. even and odd are the rounding biases for even and odd
// pixels, in units of 1/16.
//
//go:noescape
func convertHalved(dst, luma, cb, cr []byte, far int, even, odd int16)
