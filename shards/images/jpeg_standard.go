package images

import (
	"bytes"
	"errors"
	"fmt"
	"image/jpeg"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/images/internal/baseline"
)

// LacksLibrary reports whether file is a JPEG file that the standard library has to decode, because
// libjpeg-turbo is missing. The pixel values may then differ from Pillow's by up to 3 out of 255.
func LacksLibrary(file []byte) bool {
	if !jpegFormat.matches(file) || baseline.Accepts(file) {
		return false
	}
	_, err := findTurbo()
	return err != nil
}

// readingJPEG is like reading, for a function of the standard library that replaces libjpeg-turbo.
// If it fails for a kind of file that it doesn't know, the error blames the machine instead of the file.
func readingJPEG[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) {
		result, err := read(bytes.NewReader(file))
		if err == nil {
			return result, nil
		}
		if feature := featureForTurbo(file, err); feature != "" {
			_, missing := findTurbo()
			err = fmt.Errorf("%w: decoding a JPEG file with %s requires libjpeg-turbo: %v", fault.ErrNoLibrary, feature, missing)
		}
		return result, err
	}
}

// featureForTurbo names a feature of a JPEG file that libjpeg-turbo knows and the standard library
// doesn't, or returns "". err is the standard library's error for the file.
func featureForTurbo(file []byte, err error) string {
	header := map[byte][]byte{} // the segments up to the first scan, since later markers may be damaged pixels
	var fromLastScan []byte
	for marker, data := range segments(file) {
		if fromLastScan == nil {
			header[marker] = data
		}
		if marker == startOfScan {
			fromLastScan = file[cap(file)-cap(data):]
		}
	}
	unsupported, _ := errors.AsType[jpeg.UnsupportedError](err)
	switch {
	case !bytes.Contains(fromLastScan, []byte{0xff, endOfImage}):
		return "" // a truncated file is bad with any decoder
	case header[arithmeticFrame] != nil || header[arithmeticProgressiveFrame] != nil:
		return "arithmetic coding"
	case unsupported == "luma/chroma subsampling ratio":
		return "unusual chroma subsampling"
	case unsupported == "unknown color model: 4-component JPEG doesn't have Adobe APP14 metadata":
		return "four channels and no Adobe segment"
	case miscountsRestarts(header):
		return "restart markers in several scans"
	case header[baselineFrame] != nil && header[huffmanTables] == nil: // as in a frame of Motion JPEG
		return "no Huffman tables"
	}
	return ""
}

// miscountsRestarts reports whether the standard library looks for a file's restart markers in the wrong
// places. It does if the chroma is subsampled and the luma has scans of its own.
func miscountsRestarts(header map[byte][]byte) bool {
	const components, lumaSampling = 5, 7 // offsets in a frame
	frame := header[progressiveFrame]
	if frame == nil && bytes.HasPrefix(header[startOfScan], []byte{1}) { // a scan of one component
		frame = slices.Concat(header[baselineFrame], header[extendedFrame])
	}
	hasRestarts := len(bytes.Trim(header[restartInterval], "\x00")) > 0
	return hasRestarts && len(frame) > lumaSampling && frame[components] > 1 && frame[lumaSampling] != 0x11
}
