// Package fastpng decodes a part of a common PNG file, with the same pixels as image/png.
//
// Common files have 8 bits a channel, and are not interlaced. The decoder inflates all rows and
// verifies all checksums, so it notices damage outside the part too. It unfilters only the pixels
// that the part depends on. It declines any file that is unusual or damaged, and the caller then
// asks a complete decoder.
package fastpng

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/color"
	"slices"
)

// The color types of a header.
const (
	Gray      = 0
	RGB       = 2
	Paletted  = 3
	GrayAlpha = 4
	RGBA      = 6
)

// pixelBytes has the size of a pixel for each color type.
var pixelBytes = [256]int{Gray: 1, RGB: 3, Paletted: 1, GrayAlpha: 2, RGBA: 4}

// Decoder decodes files, and reuses its memory. The zero Decoder is ready to use.
type Decoder struct {
	size       image.Point
	colorType  byte
	palette    []byte // red, green and blue of each index
	alpha      []byte // of the first indices
	compressed []byte // the data of all IDAT chunks
	filtered   []byte // each row begins with its filter type
	row, above []byte // unfiltered
	pix        []byte
}

// Decode decodes a part of an image, or returns nil. The result has the size of the whole image,
// but its pixels outside the part are undefined. It is valid until the next call.
//
// Decode allocates memory for all pixels, so the caller must check the size in the header first.
func (d *Decoder) Decode(file []byte, part image.Rectangle, inflate Inflater) image.Image {
	if !d.parse(file) || part.Empty() || !part.In(image.Rectangle{Max: d.size}) {
		return nil
	}
	const densest = 1032 // the most bytes that deflate makes of one
	stride := 1 + d.size.X*pixelBytes[d.colorType]
	if d.size.Y > densest*len(d.compressed)/stride {
		return nil
	}
	length := stride * d.size.Y
	d.filtered = resized(d.filtered, length+slack)
	if !inflate(d.filtered[:length], d.compressed) {
		return nil
	}
	first := 0 // no row of the part depends on the rows before it
	for y := range d.size.Y {
		filter := d.filtered[y*stride]
		if filter > paeth {
			return nil
		}
		if filter < up && y <= part.Min.Y {
			first = y
		}
	}
	return d.unfilterPart(part, first, stride)
}

// parse reads the chunks of a file, and reports whether it is common and intact.
func (d *Decoder) parse(file []byte) bool {
	if !bytes.HasPrefix(file, []byte(Signature)) {
		return false
	}
	d.size = image.Point{}
	d.palette = d.palette[:0]
	d.alpha = d.alpha[:0]
	d.compressed = d.compressed[:0]
	previous := ""
	for chunk := range Chunks(file) {
		kind, data := chunk.Type(), chunk.Data()
		if !chunk.intact() || (previous == "") != (kind == "IHDR") {
			return false
		}
		begun := previous == "IDAT" || len(d.compressed) > 0
		ok := true
		switch kind {
		case "IHDR":
			ok = d.parseHeader(data)
		case "PLTE":
			ok = !begun && d.colorType == Paletted && len(d.palette) == 0 && len(data) > 0 && len(data) <= 3*256 && len(data)%3 == 0
			d.palette = append(d.palette, data...)
		case "tRNS":
			ok = !begun && len(d.alpha) == 0 && len(data) > 0 && len(data) <= len(d.palette)/3
			d.alpha = append(d.alpha, data...)
		case "IDAT":
			ok = (!begun || previous == "IDAT") && (d.colorType != Paletted || len(d.palette) > 0)
			d.compressed = append(d.compressed, data...)
		case "IEND":
			return len(data) == 0
		default:
			ok = previous != "IDAT" || len(d.compressed) > 0
		}
		if !ok {
			return false
		}
		previous = kind
	}
	return false
}

// parseHeader accepts 8 bits a channel without interlacing.
func (d *Decoder) parseHeader(b []byte) bool {
	if len(b) != 13 {
		return false
	}
	const longest = 1 << 24 // keeps the bytes of a row within any int
	width := binary.BigEndian.Uint32(b)
	height := binary.BigEndian.Uint32(b[4:])
	d.size = image.Pt(int(width), int(height))
	d.colorType = b[9]
	return max(width, height) <= longest && b[8] == 8 && pixelBytes[d.colorType] > 0 && string(b[10:]) == "\x00\x00\x00"
}

// unfilterPart computes the pixels of a part, beginning with the row first.
func (d *Decoder) unfilterPart(part image.Rectangle, first, stride int) image.Image {
	step := pixelBytes[d.colorType]
	channels := 4
	if step == 1 {
		channels = 1
	}
	d.pix = resized(d.pix, channels*d.size.X*d.size.Y)
	n := step * part.Max.X // no pixel depends on those to its right
	d.row = resized(d.row, n+slack)
	d.above = resized(d.above, n+slack)
	clear(d.above)
	for y := first; y < part.Max.Y; y++ {
		filtered := d.filtered[y*stride:]
		unfilter(d.row[:n], filtered[1:][:n], d.above[:n], filtered[0], step)
		if y >= part.Min.Y {
			pix := d.pix[channels*(y*d.size.X+part.Min.X):]
			store(pix[:channels*part.Dx()], d.row[step*part.Min.X:], d.colorType)
		}
		d.row, d.above = d.above, d.row
	}
	bounds := image.Rectangle{Max: d.size}
	switch d.colorType {
	case Gray:
		return &image.Gray{Pix: d.pix, Stride: d.size.X, Rect: bounds}
	case Paletted:
		return &image.Paletted{Pix: d.pix, Stride: d.size.X, Rect: bounds, Palette: d.colors()}
	}
	return &image.NRGBA{Pix: d.pix, Stride: 4 * d.size.X, Rect: bounds}
}

// store fills dst with pixels of a row. Pixels with several channels become RGBA. row must have one
// more byte.
func store(dst, row []byte, colorType byte) {
	switch colorType {
	case RGB:
		for len(dst) >= 16 && len(row) >= 13 { // unrolled
			binary.LittleEndian.PutUint32(dst, binary.LittleEndian.Uint32(row)|255<<24)
			binary.LittleEndian.PutUint32(dst[4:], binary.LittleEndian.Uint32(row[3:])|255<<24)
			binary.LittleEndian.PutUint32(dst[8:], binary.LittleEndian.Uint32(row[6:])|255<<24)
			binary.LittleEndian.PutUint32(dst[12:], binary.LittleEndian.Uint32(row[9:])|255<<24)
			dst, row = dst[16:], row[12:]
		}
		for len(dst) >= 4 && len(row) >= 4 {
			binary.LittleEndian.PutUint32(dst, binary.LittleEndian.Uint32(row)|255<<24)
			dst, row = dst[4:], row[3:]
		}
	case GrayAlpha:
		for len(dst) >= 4 && len(row) >= 2 {
			binary.LittleEndian.PutUint32(dst, uint32(row[0])*0x010101|uint32(row[1])<<24)
			dst, row = dst[4:], row[2:]
		}
	default:
		copy(dst, row)
	}
}

// colors returns a palette for all 256 indices. Those that the file leaves out are black.
func (d *Decoder) colors() color.Palette {
	palette := make(color.Palette, 256)
	for i := range palette {
		c := color.NRGBA{A: 255}
		if 3*i < len(d.palette) {
			c.R, c.G, c.B = d.palette[3*i], d.palette[3*i+1], d.palette[3*i+2]
		}
		if i < len(d.alpha) {
			c.A = d.alpha[i]
		}
		palette[i] = c
	}
	return palette
}

func resized(s []byte, n int) []byte { return slices.Grow(s[:0], n)[:n] }
