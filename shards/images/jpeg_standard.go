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

// adaptJPEGReader adapts jpeg.Decode or jpeg.DecodeConfig to take a byte slice. These are the fallbacks for when
// libjpeg-turbo is missing. If read fails because the file uses a feature that only libjpeg-turbo supports, the error
// reports the missing library rather than a corrupt file.
func adaptJPEGReader[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) {
		result, err := read(bytes.NewReader(file))
		if err == nil {
			return result, nil
		}
		if feature := turboOnlyFeature(file, err); feature != "" {
			_, missing := findTurbo()
			err = fmt.Errorf("%w: decoding a JPEG file with %s requires libjpeg-turbo: %v", fault.ErrNoLibrary, feature, missing)
		}
		return result, err
	}
}

// turboOnlyFeature returns the name of a feature in a JPEG file that libjpeg-turbo supports but image/jpeg does not,
// or "" if there is none. err is the error that image/jpeg returned for the file.
func turboOnlyFeature(file []byte, err error) string {
	header := map[byte][]byte{} // the segments up to the first scan; later markers may just be corrupt pixel data
	var fromLastScan []byte
	for marker, data := range jpegSegments(file) {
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
		return "" // a truncated file is invalid for every decoder
	case header[arithmeticFrame] != nil || header[arithmeticProgressiveFrame] != nil:
		return "arithmetic coding"
	case unsupported == "luma/chroma subsampling ratio":
		return "unusual chroma subsampling"
	case unsupported == "unknown color model: 4-component JPEG doesn't have Adobe APP14 metadata":
		return "four channels and no Adobe segment"
	case stdlibMiscountsRestarts(header):
		return "restart markers in several scans"
	case header[baselineFrame] != nil && header[huffmanTables] == nil: // as in a Motion JPEG frame
		return "no Huffman tables"
	}
	return ""
}

// stdlibMiscountsRestarts reports whether image/jpeg would look for a file's restart markers in the wrong places.
// This happens if the chroma is subsampled and the luma is stored in separate scans. header maps each marker to its
// segment's data.
func stdlibMiscountsRestarts(header map[byte][]byte) bool {
	const components, lumaSampling = 5, 7 // byte offsets in the frame header
	frame := header[progressiveFrame]
	if frame == nil && bytes.HasPrefix(header[startOfScan], []byte{1}) { // a single-component scan
		frame = slices.Concat(header[baselineFrame], header[extendedFrame])
	}
	hasRestarts := len(bytes.Trim(header[restartInterval], "\x00")) > 0
	return hasRestarts && len(frame) > lumaSampling && frame[components] > 1 && frame[lumaSampling] != 0x11
}
