package fastjpeg

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/jpeg"
	"sync"
)

// JPEG markers, from ITU-T T.81, table B.1.
const (
	sof0, sof1, dht    = 0xc0, 0xc1, 0xc4
	sof2, rst7         = 0xc2, 0xd7
	rst0, soi, eoi     = 0xd0, 0xd8, 0xd9
	sos, dqt, dri      = 0xda, 0xdb, 0xdd
	app0, app14, app15 = 0xe0, 0xee, 0xef
	com                = 0xfe
)

// header contains the parsed JPEG segments that precede the compressed pixel data. The slices point into the file.
type header struct {
	size            image.Point
	isProgressive   bool
	hasUnknownJFIF  bool           // whether the file has a JFIF version that libjpeg warns about
	blocks          [3]image.Point // each component's sampling factors: its blocks per MCU in each direction
	frame           []byte         // 3 bytes per component: ID, sampling factors and quantization table index
	scan            []byte         // 2 bytes per component: ID and Huffman table indices; then 3 bytes that select the coefficients
	quant           [4][]byte      // the quantization tables, in zigzag order
	huffman         [2][4][]byte   // the DC and AC Huffman tables: 16 counts of codes by length, then the symbols
	restartInterval int            // the number of MCUs between restart markers, or 0 if there are no markers
	adobe           []byte         // the Adobe APP14 segment, which specifies whether the colors are YCbCr
}

func (h *header) components() int { return len(h.frame) / 3 }

func readUint16(b []byte) int { return int(binary.BigEndian.Uint16(b)) }

// Accepts reports whether a Decoder can decode file on this CPU, judging only by the headers of the file and
// its scans.
func Accepts(file []byte) bool {
	var h header
	rest, ok := h.parse(file)
	if ok && h.isProgressive {
		_, ok = appendScans(nil, h, rest)
	}
	return ok && Available()
}

// parse reads the segments of a JPEG file up to and including the first scan header, and returns the rest of the
// file. ok is false if the header is invalid or unsupported.
func (h *header) parse(file []byte) (rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(file, []byte{0xff, soi})
	if !ok {
		return nil, false
	}
	return h.parseToScan(rest)
}

// parseToScan is like parse, but starts at the segment at the beginning of rest.
func (h *header) parseToScan(rest []byte) ([]byte, bool) {
	for ok := true; ok && len(rest) >= 4 && rest[0] == 0xff; {
		if rest[1] == 0xff { // a fill byte
			rest = rest[1:]
			continue
		}
		marker, end := rest[1], 2+readUint16(rest[2:])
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
	isAllowedBetweenScans := marker == dht || marker == dri || marker == com
	if h.scan != nil && !isAllowedBetweenScans {
		return false
	}
	switch marker {
	case sof0, sof1, sof2:
		h.isProgressive = marker == sof2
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
			h.restartInterval = readUint16(b)
		}
		return len(b) == 2
	case app0:
		if len(b) > 5 && bytes.HasPrefix(b, []byte("JFIF\x00")) && b[5] != 1 {
			h.hasUnknownJFIF = true
		}
	case app14:
		if len(b) >= 12 && bytes.HasPrefix(b, []byte("Adobe")) {
			h.adobe = b
		}
	}
	return app0 <= marker && marker <= app15 || marker == com
}

// parseFrame parses a start-of-frame segment, and reports whether the image is supported. It accepts 8-bit grayscale
// images, and 8-bit color images whose two chroma components have the same sampling factors.
func (h *header) parseFrame(b []byte) bool {
	if h.frame != nil || len(b) < 9 {
		return false
	}
	bitDepth, numComponents := b[0], int(b[5])
	if bitDepth != 8 || len(b) != 6+3*numComponents {
		return false
	}
	f := b[6:]
	h.frame = f
	h.size = image.Pt(readUint16(b[3:]), readUint16(b[1:]))
	const maxSide = 65500 // libjpeg rejects larger images
	if max(h.size.X, h.size.Y) > maxSide || h.components() != 1 && h.components() != 3 {
		return false
	}
	total := 0
	for i := range h.components() {
		blocks := image.Pt(int(f[3*i+1]>>4), int(f[3*i+1]&15))
		if !isSupportedFactor(blocks.X) || !isSupportedFactor(blocks.Y) {
			return false
		}
		h.blocks[i] = blocks
		total += blocks.X * blocks.Y
	}
	if h.components() == 1 { // sampling factors do not apply to a single-component scan
		h.blocks[0] = image.Pt(1, 1)
		return true
	}
	luma, chroma := h.blocks[0], h.blocks[1]
	chromaExceedsLuma := chroma.X > luma.X || chroma.Y > luma.Y
	if total > maxBlocks || chroma != h.blocks[2] || chromaExceedsLuma {
		return false
	}
	return f[0] < f[3] && f[3] < f[6]
}

func isSupportedFactor(n int) bool { return n == 1 || n == 2 || n == 4 }

// parseScan parses a start-of-scan segment, and reports whether the scan is supported. Its components must be in the
// order of the frame header. A baseline scan must include all of them. Like other decoders, parseScan ignores the
// spectral selection fields of a baseline scan, which some cameras leave as zero.
func (h *header) parseScan(b []byte) bool {
	if len(b) < 6 || len(b) != 4+2*int(b[0]) {
		return false
	}
	h.scan = b[1:]
	n, inScan, found := h.components(), int(b[0]), 0
	for i := range n {
		id, quant := h.frame[3*i], h.frame[3*i+2]
		if quant > 3 || h.quant[quant] == nil {
			return false
		}
		hasValidHuffmanIndices := h.scan[2*found+1]&^0x33 == 0
		if found < inScan && h.scan[2*found] == id && hasValidHuffmanIndices {
			found++
		}
	}
	if found < inScan || found < n && !h.isProgressive {
		return false
	}
	// If there is an Adobe segment, it must specify YCbCr. Files with the component IDs 'R', 'G' and 'B' are not
	// YCbCr either, but parseFrame has already rejected them, because those IDs are not ascending.
	const ycbcr = 1
	return n == 1 || h.adobe == nil || h.adobe[11] == ycbcr
}

// huffmanSpec returns the definition of the Huffman table with the given class (0 for DC, 1 for AC) and index. If the
// file omits the table, as Motion JPEG frames do, it returns the standard table, or nil if there is none.
func (h *header) huffmanSpec(class, index byte) []byte {
	if h.huffman[class][index] == nil {
		return standardTables()[class][index]
	}
	return h.huffman[class][index]
}

// standardTables returns the standard Huffman tables from ITU-T T.81, annex K.3. It extracts them from a tiny file
// encoded by image/jpeg.
var standardTables = sync.OnceValue(func() [2][4][]byte {
	var file bytes.Buffer
	_ = jpeg.Encode(&file, image.NewRGBA(image.Rect(0, 0, 1, 1)), nil) // writing to a bytes.Buffer never fails
	var h header
	h.parse(file.Bytes())
	return h.huffman
})
