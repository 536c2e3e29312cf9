// Package fastpng decodes a rectangular region of a PNG file, producing the same pixels as image/png.
//
// It supports the common case of non-interlaced files with 8 bits per channel. The decoder inflates all rows and
// verifies all checksums, so it also detects corruption outside the region, but it only unfilters the pixels that the
// region depends on. It rejects unusual or corrupt files, and the caller then falls back to a full decoder.
package fastpng

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/color"
	"slices"
)

// PNG color types, as stored in the IHDR chunk.
const (
	Gray      = 0
	RGB       = 2
	Paletted  = 3
	GrayAlpha = 4
	RGBA      = 6
)

// pixelBytes maps each PNG color type to its number of bytes per pixel. It is 0 for invalid types.
var pixelBytes = [256]int{Gray: 1, RGB: 3, Paletted: 1, GrayAlpha: 2, RGBA: 4}

// Decoder decodes PNG files, reusing its buffers between calls. The zero value is ready to use.
type Decoder struct {
	size       image.Point
	colorType  byte
	palette    []byte // the PLTE chunk: one RGB triple per palette entry
	alpha      []byte // the tRNS chunk: the alpha values of the leading palette entries
	compressed []byte // the concatenated data of all IDAT chunks
	filtered   []byte // the decompressed rows, each prefixed with its filter type
	row, above []byte // the current and the previous row, after unfiltering
	pix        []byte
}

// Decode decodes a region of a PNG file. It returns nil if the file is unsupported or corrupt. The result has the
// size of the whole image, but pixels outside the region are undefined. It is valid until the next call.
//
// Decode allocates memory for all pixels, so the caller must check the size in the header first.
func (d *Decoder) Decode(file []byte, region image.Rectangle, inflate Inflater) image.Image {
	if !d.parse(file) || region.Empty() || !region.In(image.Rectangle{Max: d.size}) {
		return nil
	}
	const maxRatio = 1032 // the highest compression ratio that deflate can achieve
	stride := 1 + d.size.X*pixelBytes[d.colorType]
	if d.size.Y > maxRatio*len(d.compressed)/stride {
		return nil
	}
	length := stride * d.size.Y
	d.filtered = ensureLen(d.filtered, length+rowPadding)
	if !inflate(d.filtered[:length], d.compressed) {
		return nil
	}
	firstRow := 0 // the first row that the region depends on
	for y := range d.size.Y {
		filter := d.filtered[y*stride]
		if filter > paeth {
			return nil
		}
		if filter < up && y <= region.Min.Y {
			firstRow = y
		}
	}
	return d.unfilterRegion(region, firstRow, stride)
}

// parse reads the chunks of a PNG file into d, and reports whether the file is valid and supported.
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
		if !chunk.hasValidChecksum() || (previous == "") != (kind == "IHDR") {
			return false
		}
		hasSeenIDAT := previous == "IDAT" || len(d.compressed) > 0
		ok := true
		switch kind {
		case "IHDR":
			ok = d.parseHeader(data)
		case "PLTE":
			isExpected := !hasSeenIDAT && d.colorType == Paletted && len(d.palette) == 0
			hasValidLength := len(data) > 0 && len(data) <= 3*256 && len(data)%3 == 0
			ok = isExpected && hasValidLength
			d.palette = append(d.palette, data...)
		case "tRNS":
			isExpected := !hasSeenIDAT && len(d.alpha) == 0
			hasValidLength := len(data) > 0 && len(data) <= len(d.palette)/3
			ok = isExpected && hasValidLength
			d.alpha = append(d.alpha, data...)
		case "IDAT":
			ok = (!hasSeenIDAT || previous == "IDAT") && (d.colorType != Paletted || len(d.palette) > 0)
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

// parseHeader parses the IHDR chunk data b, and reports whether the image is supported: it must have 8 bits per
// channel, and not be interlaced.
func (d *Decoder) parseHeader(b []byte) bool {
	if len(b) != 13 {
		return false
	}
	const maxSide = 1 << 24 // ensures that the row size fits in a 32-bit int
	width := binary.BigEndian.Uint32(b)
	height := binary.BigEndian.Uint32(b[4:])
	d.size = image.Pt(int(width), int(height))
	d.colorType = b[9]
	return max(width, height) <= maxSide && b[8] == 8 && pixelBytes[d.colorType] > 0 && string(b[10:]) == "\x00\x00\x00"
}

// unfilterRegion reverses the PNG row filters from firstRow to the bottom of region, and returns an image whose
// pixels are valid inside region. stride is the size in bytes of a row in d.filtered.
func (d *Decoder) unfilterRegion(region image.Rectangle, firstRow, stride int) image.Image {
	step := pixelBytes[d.colorType]
	channels := 4
	if step == 1 {
		channels = 1
	}
	d.pix = ensureLen(d.pix, channels*d.size.X*d.size.Y)
	n := step * region.Max.X // no pixel depends on those to its right
	d.row = ensureLen(d.row, n+rowPadding)
	d.above = ensureLen(d.above, n+rowPadding)
	clear(d.above)
	for y := firstRow; y < region.Max.Y; y++ {
		filtered := d.filtered[y*stride:]
		unfilter(d.row[:n], filtered[1:][:n], d.above[:n], filtered[0], step)
		if y >= region.Min.Y {
			pix := d.pix[channels*(y*d.size.X+region.Min.X):]
			storeRow(pix[:channels*region.Dx()], d.row[step*region.Min.X:], d.colorType)
		}
		d.row, d.above = d.above, d.row
	}
	bounds := image.Rectangle{Max: d.size}
	switch d.colorType {
	case Gray:
		return &image.Gray{Pix: d.pix, Stride: d.size.X, Rect: bounds}
	case Paletted:
		return &image.Paletted{Pix: d.pix, Stride: d.size.X, Rect: bounds, Palette: d.fullPalette()}
	}
	return &image.NRGBA{Pix: d.pix, Stride: 4 * d.size.X, Rect: bounds}
}

// storeRow copies pixels from an unfiltered PNG row to dst, expanding RGB and gray-alpha pixels to RGBA. row must
// have at least one byte of padding after the last pixel.
func storeRow(dst, row []byte, colorType byte) {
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

// fullPalette returns the image's palette, padded with black to 256 entries.
func (d *Decoder) fullPalette() color.Palette {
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

func ensureLen(s []byte, n int) []byte { return slices.Grow(s[:0], n)[:n] }
