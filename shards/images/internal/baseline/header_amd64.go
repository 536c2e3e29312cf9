package baseline

import (
	"bytes"
	"encoding/binary"
	"image"
)

// The markers of ITU-T T.81, table B.1.
const (
	sof0, sof1, dht    = 0xc0, 0xc1, 0xc4
	rst0, soi, eoi     = 0xd0, 0xd8, 0xd9
	sos, dqt, dri      = 0xda, 0xdb, 0xdd
	app0, app14, app15 = 0xe0, 0xee, 0xef
	com                = 0xfe
)

// header is what a file says before its scan. The slices point into the file.
type header struct {
	size     image.Point
	sampling image.Point  // the luma blocks of a unit (MCU), which has one block of each chroma
	frame    []byte       // for each component: its id, sampling and quantization table
	scan     []byte       // for each component: its id and Huffman tables
	quant    [4][]byte    // in zigzag order
	huffman  [2][4][]byte // DC and AC: the number of codes of each length, and their symbols
	interval int          // the units between restart markers, or 0
	jfif     bool
}

func (h *header) components() int { return len(h.frame) / 3 }

func number(b []byte) int { return int(binary.BigEndian.Uint16(b)) }

// parse reads the segments of a file, and returns what follows the header of its scan.
func (h *header) parse(file []byte) (rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(file, []byte{0xff, soi})
	for ok && len(rest) >= 4 && rest[0] == 0xff {
		marker, end := rest[1], 2+number(rest[2:])
		if end < 4 || end > len(rest) {
			break
		}
		if marker == sos {
			return rest[end:], h.parseScan(rest[4:end])
		}
		ok, rest = h.parseSegment(marker, rest[4:end]), rest[end:]
	}
	return nil, false
}

func (h *header) parseSegment(marker byte, b []byte) bool {
	switch marker {
	case sof0, sof1:
		return h.parseFrame(b)
	case dqt:
		for ; len(b) >= 65 && b[0] < 4; b = b[65:] {
			h.quant[b[0]] = b[1:65]
		}
		return len(b) == 0
	case dht:
		for len(b) >= 17 && b[0]&^0x13 == 0 {
			end := 17
			for _, n := range b[1:17] {
				end += int(n)
			}
			if end > min(len(b), 17+256) {
				break
			}
			h.huffman[b[0]>>4][b[0]&3], b = b[1:end], b[end:]
		}
		return len(b) == 0
	case dri:
		if len(b) == 2 {
			h.interval = number(b)
		}
		return len(b) == 2
	case app0:
		h.jfif = h.jfif || len(b) >= 14 && bytes.HasPrefix(b, []byte("JFIF\x00"))
	case app14:
		const ycbcr = 1
		return len(b) < 12 || !bytes.HasPrefix(b, []byte("Adobe")) || b[11] == ycbcr
	}
	return app0 <= marker && marker <= app15 || marker == com
}

// parseFrame accepts gray, 4:4:4, 4:2:2 and 4:2:0.
func (h *header) parseFrame(b []byte) bool {
	if h.frame != nil || len(b) < 9 || b[0] != 8 || len(b) != 6+3*int(b[5]) {
		return false
	}
	f := b[6:]
	h.size, h.frame, h.sampling = image.Pt(number(b[3:]), number(b[1:])), f, image.Pt(1, 1)
	// libjpeg doesn't interpolate the chroma of very narrow images, and refuses very large ones.
	if h.size.X < 5 || max(h.size.X, h.size.Y) > 65500 || f[1] != 0x11 && f[1] != 0x21 && f[1] != 0x22 {
		return false
	}
	if h.components() != 3 {
		return h.components() == 1
	}
	h.sampling = image.Pt(int(f[1]>>4), int(f[1]&15))
	return f[4] == 0x11 && f[7] == 0x11 && f[0] < f[3] && f[3] < f[6]
}

// parseScan accepts a scan with all coefficients of all components.
func (h *header) parseScan(b []byte) bool {
	n := h.components()
	if n == 0 || len(b) != 4+2*n || int(b[0]) != n || !bytes.HasSuffix(b, []byte{0, 63, 0}) {
		return false
	}
	h.scan = b[1:]
	for i := range n {
		id, quant := h.frame[3*i], h.frame[3*i+2]
		if h.scan[2*i] != id || h.scan[2*i+1]&^0x33 != 0 || quant > 3 || h.quant[quant] == nil || !h.jfif && int(id) != i+1 {
			return false
		}
	}
	return true
}
