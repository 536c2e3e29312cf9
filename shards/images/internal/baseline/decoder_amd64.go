package baseline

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
	samples []byte
	stride  int
	side    int         // the width and height of a decoded block: 8 samples, or fewer when downscaling
	unit    image.Point // the size of a minimum coded unit (MCU), in samples
	corner  image.Point // the position of the first stored sample within the whole component
}

// samplesAt returns the plane's samples starting at (x, y). The coordinates are relative to the whole image, not the
// decoded region.
func (p *plane) from(x, y int) []byte {
	return p.samples[(y-p.corner.Y)*p.stride+margin+x-p.corner.X:]
}

// Decoder decodes baseline JPEG files, reusing its buffers between calls. The zero value is ready to use.
type Decoder struct {
	buffers  *buffers
	scan     scan
	planes   [3]plane
	gray     bool
	extreme  bool
	sampling image.Point // the horizontal and vertical chroma subsampling factors
	smooth   bool        // whether chroma is upsampled by interpolation rather than repetition
	chroma   image.Point // the size of the whole image's chroma planes
	line     []byte
	cb, cr   []byte // the upsampled chroma of one line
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
func (d *Decoder) Decode(file []byte, part image.Rectangle, reduced int) bool {
	var h header
	rest, ok := h.parse(file)
	defer func() { d.scan.rest = nil }()
	whole := covering(image.Rectangle{Max: h.size}, image.Pt(reduced, reduced))
	if !ok || !Available() {
		return false
	}
	if part.Empty() || !part.In(whole) {
		return false
	}
	if !d.scan.begin(&h, rest) {
		return false
	}
	unit := h.blocks[0].Mul(8 / reduced)
	all := covering(whole, unit)
	used := covering(part.Inset(-1), unit).Intersect(all) // chroma is interpolated from neighbors
	d.prepare(&h, used, reduced)
	for y := range all.Max.Y {
		for x := range all.Max.X {
			inside, half, to := image.Pt(x, y).In(used), (x-used.Min.X)&1, &d.buffers.skipped
			if inside {
				to = &d.buffers.blocks
			}
			if !d.scan.next(to, half) {
				return false
			}
			if inside && (half == 1 || x == used.Max.X-1) {
				d.transform(h.components(), x-half, y)
			}
		}
	}
	for i := 1; i < h.components(); i++ {
		d.planes[i].repeatEdges(used.Min.X == 0, used.Max.X == all.Max.X, d.chroma.X)
	}
	return d.scan.endsImage()
}

// HasExtremeCoefficients reports whether the last decoded region had DCT coefficients far outside the range of real
// images, which corruption can cause. Its pixels may then differ from libjpeg-turbo's. Downscaled blocks are not
// checked.
func (d *Decoder) Extreme() bool { return d.extreme }

// coveringCells returns the range of grid cells that r overlaps, in a grid with the given cell size.
func covering(r image.Rectangle, cell image.Point) image.Rectangle {
	return image.Rect(r.Min.X/cell.X, r.Min.Y/cell.Y, (r.Max.X+cell.X-1)/cell.X, (r.Max.Y+cell.Y-1)/cell.Y)
}

// prepare allocates the sample planes for the given rectangle of MCUs (minimum coded units), and sets up the
// quantization tables and chroma upsampling from header h.
func (d *Decoder) prepare(h *header, used image.Rectangle, reduced int) {
	if d.buffers == nil {
		d.buffers = new(buffers)
	}
	clear(d.buffers.blocks[:])
	d.extreme = false
	for i := range h.components() {
		p, quant := &d.planes[i], &d.buffers.quant[i]
		p.side = blockSide(h.blocks[0], h.blocks[i], reduced)
		p.unit = h.blocks[i].Mul(p.side)
		p.corner, p.stride = image.Pt(used.Min.X*p.unit.X, used.Min.Y*p.unit.Y), used.Dx()*p.unit.X+2*margin
		p.samples = resized(p.samples, p.stride*used.Dy()*p.unit.Y)
		for k, q := range h.quant[h.frame[3*i+2]] {
			quant[positions[k]], quant[positions[k]+8] = int16(q), int16(q)
		}
	}
	d.gray = h.components() == 1
	if d.gray {
		return
	}
	luma, chroma := d.planes[0].unit, d.planes[1].unit
	d.sampling = image.Pt(luma.X/chroma.X, luma.Y/chroma.Y)
	d.chroma = covering(image.Rectangle{Max: h.size}, d.sampling.Mul(reduced)).Max
	// These are the cases in which libjpeg-turbo interpolates.
	d.smooth = reduced < 8 && d.sampling.Y <= 2 && (d.sampling.X == 1 || d.sampling.X == 2 && d.chroma.X > 2)
}

// decodedBlockSize returns the side length of a component's 8×8 blocks after downscaling. luma and blocks are the
// JPEG sampling factors of the luma and of that component. As in libjpeg-turbo, chroma that is subsampled in both
// directions is downscaled less than luma.
func blockSide(luma, blocks image.Point, reduced int) int {
	return min(8, 8/reduced*min(luma.X/blocks.X, luma.Y/blocks.Y))
}

// transform applies the inverse DCT to the MCUs at (x, y) and (x+1, y), and stores the samples in d.planes. If the
// second MCU is outside the decoded region, its samples are written to the planes' padding.
func (d *Decoder) transform(components, x, y int) {
	blocks := d.buffers.blocks[:]
	for i := range components {
		p := &d.planes[i]
		samples := p.from(x*p.unit.X, y*p.unit.Y)
		quant := &d.buffers.quant[i]
		for top := 0; top < p.unit.Y; top += p.side {
			for left := 0; left < p.unit.X; left += p.side {
				dst := samples[top*p.stride+left:]
				if p.side == 8 {
					extreme := idct(dst[:7*p.stride+p.unit.X+8], p.unit.X, p.stride, &blocks[0], quant, idctWeights)
					d.extreme = d.extreme || extreme
				} else {
					idctReduced(dst, p.unit.X, p.stride, &blocks[0], quant, p.side)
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
			end := margin + width - p.corner.X
			line[end] = line[end-1]
		}
	}
}

// Line returns n RGBA pixels of the decoded region, starting at (x, y). They are valid until the next call.
func (d *Decoder) Line(x, y, n int) []byte {
	odd := x % 2
	x, n = x-odd, n+odd
	whole := (n + 31) &^ 31
	d.line = resized(d.line, 4*whole)
	luma, cb, cr := d.planes[0].from(x, y)[:whole], &d.planes[1], &d.planes[2]
	switch {
	case d.gray:
		convertGray(d.line, luma)
	case d.sampling == image.Pt(1, 1):
		convert(d.line, luma, cb.from(x, y)[:whole], cr.from(x, y)[:whole])
	case d.sampling.X == 1 || !d.smooth:
		d.cb = resized(d.cb, whole)
		d.cr = resized(d.cr, whole)
		d.upsample(d.cb[:n], cb, x, y)
		d.upsample(d.cr[:n], cr, x, y)
		convert(d.line, luma, d.cb, d.cr)
	case d.sampling.Y == 1:
		convertHalved(d.line, luma, cb.from(x/2-1, y), cr.from(x/2-1, y), 0, 4, 8)
	default:
		near, far := d.chromaLines(y)
		_ = cb.from(x/2-1, far)[whole/2+1]
		convertHalved(d.line, luma, cb.from(x/2-1, near), cr.from(x/2-1, near), (far-near)*cb.stride, 8, 7)
	}
	return d.line[4*odd : 4*n]
}

// chromaLines returns the indices of the nearest and second-nearest chroma lines to image line y, for chroma that is
// vertically subsampled by 2.
func (d *Decoder) chromaLines(y int) (near, far int) {
	near = y / 2
	return near, min(max(near-1+y%2*2, 0), d.chroma.Y-1)
}

// upsample fills dst with one sample of chroma plane p per pixel, starting at pixel (x, y). It handles the uncommon
// subsampling modes that have no SIMD implementation.
func (d *Decoder) upsample(dst []byte, p *plane, x, y int) {
	if !d.smooth {
		shift := bits.TrailingZeros(uint(d.sampling.X))
		line := p.from(x>>shift, y/d.sampling.Y)
		skip := x % d.sampling.X
		for i := range dst {
			dst[i] = line[(skip+i)>>shift]
		}
		return
	}
	near, far := d.chromaLines(y)
	nearLine, farLine := p.from(x, near)[:len(dst)], p.from(x, far)[:len(dst)]
	round := 1 + y%2
	for i := range dst {
		dst[i] = byte((3*int(nearLine[i]) + int(farLine[i]) + round) >> 2)
	}
}

func resized(s []byte, n int) []byte { return slices.Grow(s[:0], n)[:n] }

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
