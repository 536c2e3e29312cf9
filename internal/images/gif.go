package images

import (
	"bytes"
	"compress/lzw"
	"encoding/binary"
	"errors"
	"image"
	"image/color"
	"io"
)

// gifFrame is the first frame of a GIF file, parsed but not yet decompressed. Package image/gif is not used, because
// it discards the color of transparent pixels.
type gifFrame struct {
	canvasSize    image.Point
	bounds        image.Rectangle // the frame's position on the canvas
	background    byte            // the palette index that fills the canvas outside the frame
	isTransparent bool            // whether the background color is transparent
	palette       []byte
	interlaced    bool
	bits          int    // the LZW minimum code size, in bits
	data          []byte // the rest of the file, starting at the compressed pixels
}

func openGIF(file []byte) (f gifFrame, err error) {
	next := func(n int) []byte {
		if n > len(file) {
			file, err = make([]byte, n), io.ErrUnexpectedEOF
		}
		head := file[:n]
		file = file[n:]
		return head
	}
	block := func() []byte { return next(int(next(1)[0])) }
	point := func(b []byte) image.Point {
		return image.Pt(int(binary.LittleEndian.Uint16(b)), int(binary.LittleEndian.Uint16(b[2:])))
	}
	colors := func(flags byte) {
		if flags&0x80 != 0 {
			f.palette = next(6 << (flags & 7))
		}
	}
	screen := next(13)
	f.canvasSize = point(screen[6:])
	colors(screen[10])
	for err == nil {
		switch next(1)[0] {
		case '!': // an extension
			const graphicControl = 0xf9
			kind := next(1)[0]
			for b := block(); len(b) > 0; b = block() {
				if kind == graphicControl && len(b) >= 4 && b[0]&1 != 0 {
					f.background, f.isTransparent = b[3], true
				}
			}
		case ',':
			head := next(9)
			at := point(head)
			f.bounds = image.Rectangle{at, at.Add(point(head[4:]))}
			f.canvasSize = image.Pt(max(f.canvasSize.X, f.bounds.Max.X), max(f.canvasSize.Y, f.bounds.Max.Y))
			f.interlaced = head[8]&0x40 != 0
			colors(head[8])
			f.bits = int(next(1)[0])
			f.data = file
			return f, err
		case ';':
			return f, errors.New("gif: the file contains no image")
		}
	}
	return f, err
}

func gifHeader(file []byte) (image.Config, error) {
	f, err := openGIF(file)
	return image.Config{Width: f.canvasSize.X, Height: f.canvasSize.Y, ColorModel: color.Palette{}}, err
}

func decodeGIF(file []byte) (image.Image, error) {
	f, err := openGIF(file)
	if err != nil {
		return nil, err
	}
	m := image.NewPaletted(image.Rectangle{Max: f.canvasSize}, make(color.Palette, 256))
	for i := range m.Palette {
		switch {
		case 3*i < len(f.palette):
			m.Palette[i] = color.RGBA{f.palette[3*i], f.palette[3*i+1], f.palette[3*i+2], 255}
		case f.palette == nil:
			m.Palette[i] = color.RGBA{byte(i), byte(i), byte(i), 255}
		default:
			m.Palette[i] = color.RGBA{A: 255}
		}
	}
	if c := m.Palette[f.background].(color.RGBA); f.isTransparent {
		m.Palette[f.background] = color.NRGBA{c.R, c.G, c.B, 0}
	}
	for i := range m.Pix {
		m.Pix[i] = f.background
	}
	var data []byte // the LZW stream, without the length prefix of each block
	for rest := f.data; len(rest) > 0 && rest[0] > 0; {
		end := min(1+int(rest[0]), len(rest))
		data, rest = append(data, rest[1:end]...), rest[end:]
	}
	r := lzw.NewReader(bytes.NewReader(data), lzw.LSB, f.bits)
	defer r.Close()
	passes := [][2]int{{0, 1}} // the first line and the line spacing of each pass
	if f.interlaced {
		passes = [][2]int{{0, 8}, {4, 8}, {2, 4}, {1, 2}}
	}
	for _, p := range passes {
		for y := f.bounds.Min.Y + p[0]; y < f.bounds.Max.Y; y += p[1] {
			if _, err := io.ReadFull(r, m.Pix[m.PixOffset(f.bounds.Min.X, y):][:f.bounds.Dx()]); err != nil {
				return nil, err
			}
		}
	}
	return m, nil
}
