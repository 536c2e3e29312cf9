package images

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"io"
	"math"
)

// splitNetpbm splits a PBM, PGM or PPM file into its header and its pixel data. The header consists of the width, the
// height and the maximum pixel value.
func splitNetpbm(file []byte) (header [3]int, pixels []byte, err error) {
	rest := file[2:]
	for i := range header {
		if i == 2 && file[1] == '4' { // PBM omits the maximum, which is always 1
			header[i] = 1
			break
		}
		for comment := false; len(rest) > 0 && (comment || rest[0] <= ' ' || rest[0] == '#'); rest = rest[1:] {
			comment = rest[0] == '#' || comment && rest[0] != '\n'
		}
		for ; len(rest) > 0 && '0' <= rest[0] && rest[0] <= '9' && header[i] < 1<<24; rest = rest[1:] {
			header[i] = 10*header[i] + int(rest[0]-'0')
		}
	}
	switch maxValue := header[2]; {
	case len(rest) == 0:
		return header, nil, io.ErrUnexpectedEOF
	case maxValue < 1 || rest[0] > ' ':
		return header, nil, errors.New("netpbm: malformed header")
	case maxValue > 255:
		return header, nil, fmt.Errorf("netpbm: unsupported maximum pixel value %d", maxValue)
	}
	return header, rest[1:], nil
}

func netpbmHeader(file []byte) (image.Config, error) {
	n, _, err := splitNetpbm(file)
	return image.Config{Width: n[0], Height: n[1]}, err
}

// isCompatiblePPM reports whether file is an 8-bit PPM image whose header is formatted exactly as Pillow writes it.
func isCompatiblePPM(file []byte) bool {
	n, _, err := splitNetpbm(file)
	return err == nil && bytes.HasPrefix(file, fmt.Appendf(nil, "P6\n%d %d\n255\n", n[0], n[1]))
}

// decodeBitmap decodes a PBM file, in which a set bit is black.
func decodeBitmap(file []byte) (image.Image, error) {
	n, bits, err := splitNetpbm(file)
	if err != nil {
		return nil, err
	}
	line := (n[0] + 7) / 8
	if len(bits) < line*n[1] {
		return nil, io.ErrUnexpectedEOF
	}
	m := image.NewGray(image.Rect(0, 0, n[0], n[1]))
	for i := range m.Pix {
		if x, y := i%n[0], i/n[0]; bits[y*line+x/8]&(0x80>>(x%8)) == 0 {
			m.Pix[i] = 255
		}
	}
	return m, nil
}

func decodeNetpbm(file []byte) (image.Image, error) {
	n, pixels, err := splitNetpbm(file)
	if err != nil {
		return nil, err
	}
	m := image.NewRGBA(image.Rect(0, 0, n[0], n[1]))
	colors := 1
	if file[1] == '6' {
		colors = 3
	}
	if len(pixels) < colors*n[0]*n[1] {
		return nil, io.ErrUnexpectedEOF
	}
	var scaled [256]byte
	for i := range scaled {
		scaled[i] = byte(math.RoundToEven(255 * min(float64(i)/float64(n[2]), 1)))
	}
	for i := 0; i < len(m.Pix); i += 4 {
		pixel := pixels[i/4*colors:][:colors]
		m.Pix[i], m.Pix[i+1], m.Pix[i+2], m.Pix[i+3] = scaled[pixel[0]], scaled[pixel[colors/2]], scaled[pixel[colors-1]], 255
	}
	return m, nil
}
