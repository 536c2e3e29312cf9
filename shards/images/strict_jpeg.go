package images

import (
	"bytes"
	"slices"
)

// plainJPEG reports whether a file has only Huffman coding, and only metadata that Pillow's parser accepts.
// The decoders check the tables and the pixels.
func plainJPEG(file []byte) bool {
	var p *progression
	for marker, data := range segments(file) {
		switch marker {
		case baselineFrame, extendedFrame, huffmanTables, quantizationTables, restartInterval, commentMarker:
		case progressiveFrame:
			if len(data) < 6 {
				return false
			}
			p = &progression{components: int(data[5]), exact: map[byte]uint64{}}
		case startOfScan:
			if p == nil {
				return true // Pillow's parser stops here
			}
			p.add(data)
		default:
			if marker < firstApplication || marker > lastApplication || !plainApplication(marker-firstApplication, data) {
				return false
			}
		}
	}
	return p != nil && p.complete()
}

// A progression follows the scans of a progressive file. If they leave coefficients inexact,
// libjpeg-turbo estimates them, and its versions do that in different ways.
type progression struct {
	components int
	exact      map[byte]uint64 // for each component, a bit for each coefficient whose last bit was sent
}

// add notes the header of a scan.
func (p *progression) add(scan []byte) {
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

// complete reports whether all coefficients are exact.
func (p *progression) complete() bool {
	for _, exact := range p.exact {
		if exact != 1<<64-1 {
			return false
		}
	}
	return len(p.exact) == p.components
}

// plainApplication reports whether Pillow reads the segment APPn as mere metadata. It fails for some
// that are too short.
func plainApplication(n byte, data []byte) bool {
	is := func(number byte, prefix string) bool { return n == number && bytes.HasPrefix(data, []byte(prefix)) }
	switch {
	case is(0, "JFIF"), is(14, "Adobe"):
		return len(data) >= 7 // up to the version
	case is(1, exifPrefix):
		return plainEXIF(data[len(exifPrefix):])
	case is(2, "ICC_PROFILE\x00"):
		return len(data) >= 14 // up to the number of segments
	case is(2, "MPF\x00"):
		return false // the file may have several images
	case is(13, "Photoshop 3.0\x00"):
		return !bytes.HasPrefix(data[len(data)-6:], []byte("8BIM")) // a resource that ends before its name
	}
	return true
}

// plainEXIF reports whether the first directory of EXIF data is complete, and its resolution is a
// number. Pillow reads that when it opens a JPEG file.
func plainEXIF(exif []byte) bool {
	const (
		resolution, unit = 0x11a, 0x128 // tags
		short, rational  = 3, 5         // types, with long between them
	)
	order, entries, whole := tiffDirectory(exif)
	for entry := range slices.Chunk(entries, tiffEntrySize) {
		tag, typ, count := order.Uint16(entry), order.Uint16(entry[2:]), order.Uint32(entry[4:])
		if (tag == resolution || tag == unit) && (typ < short || typ > rational || count != 1) {
			return false
		}
	}
	return whole
}
