package images

import (
	"fmt"
	"image"
	"image/color"
)

// lines returns a function that reads the lines of an image. Of 16 bits
// it uses the upper 8, but not in gray images: there, Pillow limits the values to 255.
func (c *codec) lines(m image.Image) (readLine, error) {
	switch m := m.(type) {
	case *image.YCbCr:
		return func(line []byte, x, y int) []byte { return toRGB(line, c.ycbcr(m, x, y, len(line)/4, 7)) }, nil
	case lossyWebP:
		return func(line []byte, x, y int) []byte { return videoToRGB(line, c.ycbcr(m.YCbCr, x, y, len(line)/4, 8)) }, nil
	case *image.Gray:
		return grayLine(m), nil
	case *image.Gray16:
		return func(line []byte, x, y int) []byte {
			for i := 0; i < len(line); i += 4 {
				fill(line[i:], byte(min(m.Gray16At(x+i/4, y).Y, 255)))
			}
			return line
		}, nil
	case *image.Paletted:
		return palettedLine(m), nil
	case *image.RGBA:
		return rgbLine(m.Pix, m.Stride), nil
	case *image.NRGBA:
		return rgbLine(m.Pix, m.Stride), nil
	case *image.RGBA64:
		return rgb16Line(m.Pix, m.Stride), nil
	case *image.NRGBA64:
		return rgb16Line(m.Pix, m.Stride), nil
	case *image.CMYK:
		return func(line []byte, x, y int) []byte {
			pix := m.Pix[y*m.Stride+4*x:]
			for i := 0; i < len(line); i += 4 {
				cmyk(line[i:], 255-pix[i], 255-pix[i+1], 255-pix[i+2], 255-pix[i+3])
			}
			return line
		}, nil
	case onCanvas:
		read, err := c.lines(m.Image)
		return m.line(read), err
	}
	return nil, fmt.Errorf("unsupported image type %T", m)
}

// clipped reports whether lines limits some values of an image.
func clipped(m image.Image) bool {
	gray, ok := m.(*image.Gray16)
	for i := 0; ok && i < len(gray.Pix); i += 2 {
		if gray.Pix[i] != 0 {
			return true
		}
	}
	return false
}

// line reads a line of the canvas. read reads one of the image.
func (p onCanvas) line(read readLine) readLine {
	return func(line []byte, x, y int) []byte {
		clear(line)
		for i := 3; p.opaque && i < len(line); i += 4 {
			line[i] = 255
		}
		first, end := max(x, p.area.Min.X), min(x+len(line)/4, p.area.Max.X)
		if p.area.Min.Y <= y && y < p.area.Max.Y && first < end {
			part := line[4*(first-x) : 4*(end-x)]
			copy(part, read(part, first-p.area.Min.X, y-p.area.Min.Y))
		}
		return line
	}
}

func palettedLine(m *image.Paletted) readLine {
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

// rgbLine reads an image whose pixels have 4 bytes.
func rgbLine(pix []byte, stride int) readLine {
	return func(_ []byte, x, y int) []byte { return pix[y*stride+4*x:] }
}

// rgb16Line reads an image whose pixels have 4 big-endian numbers of 16 bits.
func rgb16Line(pix []byte, stride int) readLine {
	return func(line []byte, x, y int) []byte {
		pix := pix[y*stride+8*x:]
		for i := range line {
			line[i] = pix[2*i]
		}
		return line
	}
}

func grayLine(m *image.Gray) readLine {
	return func(line []byte, x, y int) []byte {
		for i, v := range m.Pix[y*m.Stride+x:][:len(line)/4] {
			fill(line[4*i:], v)
		}
		return line
	}
}

// fill makes a pixel gray.
func fill(pixel []byte, v byte) { pixel[0], pixel[1], pixel[2], pixel[3] = v, v, v, 255 }
