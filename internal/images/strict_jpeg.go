package images

import (
	"bytes"
	"slices"
)

// isCompatibleJPEG reports whether a JPEG file uses Huffman coding, and contains only metadata that Pillow accepts. A
// progressive file must also have a complete set of scans. Validating the tables and pixel data is left to the
// decoders.
func isCompatibleJPEG(file []byte) bool {
	var p *scanTracker
	for marker, data := range jpegSegments(file) {
		switch marker {
		case baselineFrame, extendedFrame, huffmanTables, quantizationTables, restartInterval, commentMarker:
		case progressiveFrame:
			if len(data) < 6 {
				return false
			}
			p = &scanTracker{components: int(data[5]), exact: map[byte]uint64{}}
		case startOfScan:
			if p == nil {
				return true // Pillow's parser stops here
			}
			p.add(data)
		default:
			if marker < firstApplication || marker > lastApplication || !isCompatibleAppSegment(marker-firstApplication, data) {
				return false
			}
		}
	}
	return p != nil && p.isComplete()
}

// A scanTracker records which DCT coefficients the scans of a progressive JPEG file provide at full precision.
// libjpeg-turbo estimates any other coefficients, and the estimates differ between its versions.
type scanTracker struct {
	components int
	exact      map[byte]uint64 // maps each component ID to a bitmask of its full-precision coefficients
}

// add parses a JPEG scan header, and records which coefficients that scan brings to full precision.
func (p *scanTracker) add(scan []byte) {
	if len(scan) < 4 {
		return
	}
	components, tail := scan[1:len(scan)-3], scan[len(scan)-3:]
	first, last, shift := tail[0], min(tail[1], 63), tail[2]&15
	var band uint64
	for k := first; k <= last; k++ {
		band |= 1 << k
	}
	for i := 0; i < len(components); i += 2 {
		p.exact[components[i]] &^= band
		if shift == 0 {
			p.exact[components[i]] |= band
		}
	}
}

// isComplete reports whether the scans provided every DCT coefficient of every component at full precision.
func (p *scanTracker) isComplete() bool {
	for _, exact := range p.exact {
		if exact != 1<<64-1 {
			return false
		}
	}
	return len(p.exact) == p.components
}

// isCompatibleAppSegment reports whether Pillow treats the JPEG segment APPn, whose payload is data, as harmless
// metadata. Pillow fails on certain segments if they are too short.
func isCompatibleAppSegment(n byte, data []byte) bool {
	is := func(number byte, prefix string) bool { return n == number && bytes.HasPrefix(data, []byte(prefix)) }
	switch {
	case is(0, "JFIF"), is(14, "Adobe"):
		return len(data) >= 7 // long enough to include the version
	case is(1, exifPrefix):
		return isCompatibleEXIF(data[len(exifPrefix):])
	case is(2, "ICC_PROFILE\x00"):
		return len(data) >= 14 // long enough to include the segment count
	case is(2, "MPF\x00"):
		return false // the file may contain several images
	case is(13, "Photoshop 3.0\x00"):
		return !bytes.HasPrefix(data[len(data)-6:], []byte("8BIM")) // a resource that is truncated before its name
	}
	return true
}

// isCompatibleEXIF reports whether the first directory of the EXIF data is complete, and its resolution tags each
// hold a single number. Pillow reads these tags when it opens a JPEG file.
func isCompatibleEXIF(exif []byte) bool {
	const (
		resolution, unit = 0x11a, 0x128 // tags
		short, rational  = 3, 5         // field types; LONG is 4
	)
	order, entries, isComplete := tiffDirectory(exif)
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		tag, typ, count := order.Uint16(entry), order.Uint16(entry[2:]), order.Uint32(entry[4:])
		isResolutionTag := tag == resolution || tag == unit
		isSingleNumber := short <= typ && typ <= rational && count == 1
		if isResolutionTag && !isSingleNumber {
			return false
		}
	}
	return isComplete
}
