package images

import (
	"bytes"
	"encoding/binary"
	"iter"
)

// JPEG markers, from ITU-T T.81, table B.1.
const (
	baselineFrame              = 0xc0
	extendedFrame              = 0xc1
	progressiveFrame           = 0xc2
	huffmanTables              = 0xc4
	arithmeticFrame            = 0xc9
	arithmeticProgressiveFrame = 0xca
	firstRestart               = 0xd0
	startOfImage               = 0xd8
	endOfImage                 = 0xd9
	startOfScan                = 0xda
	quantizationTables         = 0xdb
	restartInterval            = 0xdd
	firstApplication           = 0xe0
	lastApplication            = 0xef
	commentMarker              = 0xfe
)

// jpegSegments yields the marker and payload of each segment in a JPEG file, skipping compressed pixel data and
// restart markers. It stops at the end-of-image marker, because some cameras append a video to the file.
func jpegSegments(file []byte) iter.Seq2[byte, []byte] {
	return func(yield func(byte, []byte) bool) {
		for rest := file[min(2, len(file)):]; ; {
			i := bytes.IndexByte(rest, 0xff)
			if i < 0 || i+4 > len(rest) {
				return
			}
			rest = rest[i+1:]
			marker := rest[0]
			var data []byte
			isRestart := firstRestart <= marker && marker < startOfImage
			switch {
			case marker == endOfImage:
				return
			case marker == 0 || marker == 0xff || isRestart:
				continue
			case marker >= baselineFrame && marker != startOfImage: // other markers have no payload
				end := min(max(1+int(binary.BigEndian.Uint16(rest[1:])), 3), len(rest))
				data, rest = rest[3:end], rest[end:]
			}
			if !yield(marker, data) {
				return
			}
		}
	}
}

// countScans returns the number of scans in a JPEG file, excluding those in embedded thumbnails.
func countScans(file []byte) (n int) {
	for marker := range jpegSegments(file) {
		if marker == startOfScan {
			n++
		}
	}
	return n
}

// jpegIsRGB reports whether a JPEG file has three color components, in which case Pillow opens it in RGB mode.
func jpegIsRGB(file []byte) bool {
	const extension, conditioning = 0xc8, 0xcc
	for marker, data := range jpegSegments(file) {
		switch marker {
		case huffmanTables, extension, conditioning: // numbered like start-of-frame markers, but unrelated
			continue
		}
		if marker&0xf0 == baselineFrame {
			return len(data) > 5 && data[5] == 3
		}
	}
	return false
}
