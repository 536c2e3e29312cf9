package images

import (
	"fmt"
	"image"
	"image/color"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images/fastpng"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
)

// lines returns a function that reads the lines of m as 8-bit RGBA. As in Pillow, 16-bit color values are
// reduced to their upper 8 bits, while 16-bit grayscale values are clipped to 255 (see fitIn8Bits).
func (c *codec) lines(m image.Image) (lineReader, error) {
	switch m := m.(type) {
	case *image.YCbCr:
		return func(line []byte, x, y int) []byte { return toRGB(line, c.readYCbCr(m, x, y, len(line)/4, 7)) }, nil
	case lossyWebP:
		return func(line []byte, x, y int) []byte {
			return limitedRangeToRGB(line, c.readYCbCr(m.YCbCr, x, y, len(line)/4, 8))
		}, nil
	case *image.Gray:
		return grayReader(m), nil
	case *image.Gray16:
		return func(line []byte, x, y int) []byte {
			for i := 0; i < len(line); i += 4 {
				setGray(line[i:], byte(min(m.Gray16At(x+i/4, y).Y, 255)))
			}
			return line
		}, nil
	case *image.Paletted:
		return palettedReader(m), nil
	case *image.RGBA:
		return rgbaReader(m.Pix, m.Stride), nil
	case *image.NRGBA:
		return rgbaReader(m.Pix, m.Stride), nil
	case *image.RGBA64:
		return rgba16Reader(m.Pix, m.Stride), nil
	case *image.NRGBA64:
		return rgba16Reader(m.Pix, m.Stride), nil
	case premultiplied16:
		read := rgba16Reader(m.Pix, m.Stride)
		return func(line []byte, x, y int) []byte {
			line = read(line, x, y)
			unpremultiply(line)
			return line
		}, nil
	case *image.CMYK:
		return func(line []byte, x, y int) []byte {
			pix := m.Pix[y*m.Stride+4*x:]
			for i := 0; i < len(line); i += 4 {
				setCMYK(line[i:], 255-pix[i], 255-pix[i+1], 255-pix[i+2], 255-pix[i+3])
			}
			return line
		}, nil
	case positionedFrame:
		read, err := c.lines(m.Image)
		return m.line(read), err
	}
	return nil, fmt.Errorf("unsupported image type %T", m)
}

// fitIn8Bits prepares m, the decoded image of s, for 8-bit output. A 16-bit grayscale image keeps its values, so it is
// an error if any exceeds 255. Scaling them instead would leave 16 levels of a 12-bit scan.
func (s source) fitIn8Bits(m image.Image) error {
	switch m := m.(type) {
	case *image.Gray16:
		for i := 0; i < len(m.Pix); i += 2 {
			if m.Pix[i] != 0 {
				return wouldClipError()
			}
		}
	case *image.NRGBA64:
		// Package png returns this type for grayscale with a tRNS chunk. Its lines consist of the upper bytes.
		if s.format != pngFormat || s.file[pngColorType] != fastpng.Gray {
			break
		}
		for pixel := range slices.Chunk(m.Pix, 8) {
			if pixel[0] != 0 {
				return wouldClipError()
			}
			pixel[0], pixel[2], pixel[4] = pixel[1], pixel[3], pixel[5]
		}
	}
	return nil
}

func wouldClipError() error {
	return fault.Optionf("%w; set Images.Type to uint16 or float32 in Config.Images", imagekind.ErrWouldClip)
}

// line wraps read, which reads the lines of the frame, in a lineReader for the whole canvas. Pixels outside
// the frame are black.
func (p positionedFrame) line(read lineReader) lineReader {
	return func(line []byte, x, y int) []byte {
		clear(line)
		for i := 3; p.opaque && i < len(line); i += 4 {
			line[i] = 255
		}
		first, end := max(x, p.bounds.Min.X), min(x+len(line)/4, p.bounds.Max.X)
		if p.bounds.Min.Y <= y && y < p.bounds.Max.Y && first < end {
			part := line[4*(first-x) : 4*(end-x)]
			copy(part, read(part, first-p.bounds.Min.X, y-p.bounds.Min.Y))
		}
		return line
	}
}

func palettedReader(m *image.Paletted) lineReader {
	var colors [256][4]byte
	for i, c := range m.Palette {
		switch c := c.(type) {
		case color.RGBA:
			colors[i] = [4]byte{c.R, c.G, c.B, c.A}
		case color.NRGBA:
			colors[i] = [4]byte{c.R, c.G, c.B, c.A}
		case color.RGBA64:
			colors[i] = [4]byte{byte(c.R >> 8), byte(c.G >> 8), byte(c.B >> 8), byte(c.A >> 8)}
		}
	}
	return func(line []byte, x, y int) []byte {
		for i, v := range m.Pix[y*m.Stride+x:][:len(line)/4] {
			*(*[4]byte)(line[4*i:]) = colors[v]
		}
		return line
	}
}

// rgbaReader returns a lineReader for 8-bit RGBA pixels whose lines are stride bytes apart.
func rgbaReader(pix []byte, stride int) lineReader {
	return func(_ []byte, x, y int) []byte { return pix[y*stride+4*x:] }
}

// rgba16Reader returns a lineReader for big-endian 16-bit RGBA pixels. It keeps the upper 8 bits of each value.
func rgba16Reader(pix []byte, stride int) lineReader {
	return func(line []byte, x, y int) []byte {
		pix := pix[y*stride+8*x:]
		for i := range line {
			line[i] = pix[2*i]
		}
		return line
	}
}

func grayReader(m *image.Gray) lineReader {
	return func(line []byte, x, y int) []byte {
		for i, v := range m.Pix[y*m.Stride+x:][:len(line)/4] {
			setGray(line[4*i:], v)
		}
		return line
	}
}

// setGray sets an RGBA pixel to opaque gray with brightness v.
func setGray(pixel []byte, v byte) { pixel[0], pixel[1], pixel[2], pixel[3] = v, v, v, 255 }
