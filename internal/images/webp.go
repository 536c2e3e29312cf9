package images

import (
	"bytes"
	"encoding/binary"
	"errors"
	"image"
	"io"

	"golang.org/x/image/vp8"
	"golang.org/x/image/vp8l"
	xwebp "golang.org/x/image/webp"
)

// webpFrame is the first frame of a WebP file, parsed but not yet decompressed. The container is parsed here because
// golang.org/x/image/webp rejects animations and cannot skip the alpha channel. That package is used only to decode
// alpha.
type webpFrame struct {
	canvasSize image.Point
	bounds     image.Rectangle // the frame's position on the canvas
	lossless   bool
	opaque     bool // whether the header declares that there is no alpha channel
	animated   bool
	data       []byte
	alpha      []byte // the payload of the ALPH chunk, which stores the alpha channel of a lossy image
	exif       []byte
	// imageChunk is the VP8 or VP8L chunk including its header and padding, or nil if it is truncated. alphaAndImage
	// extends from the start of the ALPH chunk to the end of imageChunk.
	imageChunk, alphaAndImage []byte
}

// Flags in the VP8X header of a WebP file.
const (
	webpAnimationFlag = 0x02
	webpAlphaFlag     = 0x10
)

// splitWebP parses the RIFF container of a WebP file, and locates the first frame's chunks and the EXIF data.
func splitWebP(file []byte) (w webpFrame) {
	uint24 := func(b []byte) int { return int(b[0]) | int(b[1])<<8 | int(b[2])<<16 }
	var fromAlpha []byte
	for chunks := file[12:]; len(chunks) >= 8; {
		kind, data := string(chunks[:4]), chunks[8:]
		if kind == "ANMF" && len(data) >= 16 && w.data == nil {
			w.bounds.Min = image.Pt(2*uint24(data), 2*uint24(data[3:]))
			chunks = data[16:] // descend into the chunks of the animation frame
			continue
		}
		size := uint64(binary.LittleEndian.Uint32(chunks[4:]))
		data = data[:min(size, uint64(len(data)))]
		end := min(8+size+size%2, uint64(len(chunks)))
		switch {
		case kind == "VP8X" && len(data) >= 10:
			w.opaque = data[0]&webpAlphaFlag == 0
			w.animated = data[0]&webpAnimationFlag != 0
			w.canvasSize = image.Pt(uint24(data[4:])+1, uint24(data[7:])+1)
		case (kind == "VP8 " || kind == "VP8L") && w.data == nil:
			w.lossless, w.data = kind == "VP8L", data
			if uint64(len(data)) == size {
				w.imageChunk = chunks[:end]
			}
			if fromAlpha != nil {
				w.alphaAndImage = fromAlpha[:len(fromAlpha)-len(chunks[end:])]
			}
		case kind == "ALPH" && w.data == nil:
			w.alpha, fromAlpha = data, chunks
		case kind == "EXIF":
			w.exif = bytes.TrimPrefix(data, []byte(exifPrefix))
		}
		chunks = chunks[end:]
	}
	return w
}

// openWebP parses a WebP file and the header of its first frame. For a lossy frame, it also returns a VP8 decoder
// that is ready to decode the pixels.
func openWebP(file []byte) (w webpFrame, d *vp8.Decoder, err error) {
	w = splitWebP(file)
	var size image.Point
	if w.lossless {
		c, err := vp8l.DecodeConfig(bytes.NewReader(w.data))
		if err != nil {
			return w, nil, err
		}
		size = image.Pt(c.Width, c.Height)
	} else {
		d = vp8.NewDecoder()
		d.Init(bytes.NewReader(w.data), len(w.data))
		h, err := d.DecodeFrameHeader()
		if err != nil {
			return w, nil, err
		}
		size = image.Pt(h.Width, h.Height)
		if size.X*size.Y/(8*16*16) > len(w.data) { // a 16×16 block takes at least one bit
			return w, nil, io.ErrUnexpectedEOF
		}
	}
	w.bounds.Max = w.bounds.Min.Add(size)
	if w.canvasSize == (image.Point{}) {
		w.canvasSize = size
	}
	if !w.bounds.In(image.Rectangle{Max: w.canvasSize}) {
		return w, nil, errors.New("webp: the image exceeds the canvas size declared in the header")
	}
	return w, d, nil
}

func webpHeader(file []byte) (image.Config, error) {
	w, _, err := openWebP(file)
	return image.Config{Width: w.canvasSize.X, Height: w.canvasSize.Y}, err
}

func webpEXIF(file []byte) []byte { return splitWebP(file).exif }

// webpIsRGB reports whether libwebp would treat a WebP file as having no alpha channel, based on its headers.
func webpIsRGB(file []byte) bool {
	w := splitWebP(file)
	extended := w.canvasSize != image.Point{}
	switch {
	case w.animated:
		return w.opaque
	case w.lossless:
		return len(w.data) > 4 && w.data[4]&0x10 == 0 // the alpha flag, which follows the image size
	}
	return !extended || w.opaque && w.alpha == nil
}

// lossyWebP is a decoded lossy WebP image. Unlike JPEG, it uses limited-range (video) YCbCr values.
type lossyWebP struct{ *image.YCbCr }

// positionedFrame is a decoded WebP frame that covers only part of its canvas. The rest of the canvas is black.
type positionedFrame struct {
	image.Image
	bounds image.Rectangle
	opaque bool
}

func decodeWebP(file []byte) (image.Image, error) {
	w, d, err := openWebP(file)
	if err != nil {
		return nil, err
	}
	var m image.Image
	if w.lossless {
		m, err = vp8l.Decode(bytes.NewReader(w.data))
	} else {
		var lossy *image.YCbCr
		lossy, err = d.DecodeFrame()
		m = lossyWebP{lossy}
	}
	if w.bounds.Max != w.canvasSize || w.bounds.Min != (image.Point{}) {
		m = positionedFrame{m, w.bounds, w.opaque}
	}
	return m, err
}

// withWebPAlpha decodes the alpha channel of a lossy WebP file, and wraps read so that the returned lines include it.
// If the file is lossless or has no alpha channel, it returns read unchanged. The file's header must be valid.
func withWebPAlpha(file []byte, read lineReader) (lineReader, error) {
	w, _, err := openWebP(file)
	if err != nil || w.lossless || w.alpha == nil {
		return read, err
	}
	chunk := func(to []byte, kind string, data []byte) []byte {
		to = binary.LittleEndian.AppendUint32(append(to, kind...), uint32(len(data)))
		return append(append(to, data...), make([]byte, len(data)%2)...)
	}
	x, y := w.bounds.Dx()-1, w.bounds.Dy()-1
	still := chunk([]byte("WEBP"), "VP8X", []byte{webpAlphaFlag, 0, 0, 0, byte(x), byte(x >> 8), 0, byte(y), byte(y >> 8), 0})
	decoded, err := xwebp.Decode(bytes.NewReader(chunk(nil, "RIFF", chunk(chunk(still, "ALPH", w.alpha), "VP8 ", w.data))))
	m, ok := decoded.(*image.NYCbCrA)
	if err != nil || !ok {
		return read, err
	}
	return func(line []byte, x, y int) []byte {
		copy(line, read(line, x, y))
		for i := 0; i < len(line); i += 4 {
			line[i+3] = m.NYCbCrAAt(x+i/4-w.bounds.Min.X, y-w.bounds.Min.Y).A
		}
		return line
	}, nil
}

// limitedRangeToRGB converts a line of packed, limited-range YCbCr pixels to opaque RGBA, stores them in rgb, and
// returns rgb. It follows libwebp's src/dsp/yuv.h.
func limitedRangeToRGB(rgb []byte, line []uint64) []byte {
	for x, v := range line {
		y, cb, cr := int32(v&255)*19077>>8, int32(v>>channelBits&255), int32(v>>(2*channelBits)&255)
		r := (y + cr*26149>>8 - 14234) >> 6
		g := (y - cb*6419>>8 - cr*13320>>8 + 8708) >> 6
		b := (y + cb*33050>>8 - 17685) >> 6
		if uint32(r|g|b) > 255 {
			r, g, b = min(max(r, 0), 255), min(max(g, 0), 255), min(max(b, 0), 255)
		}
		binary.LittleEndian.PutUint32(rgb[4*x:], uint32(r|g<<8|b<<16)|255<<24)
	}
	return rgb
}
