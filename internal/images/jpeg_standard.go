package images

import (
	"bytes"
	"errors"
	"fmt"
	"image/jpeg"
	"io"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images/fastjpeg"
)

// LacksLibrary reports whether file is a JPEG file that the standard library has to decode, because
// libjpeg-turbo is missing. The pixel values may then differ from Pillow's by up to 3 out of 255.
func LacksLibrary(file []byte) bool {
	if !jpegFormat.matches(file) {
		return false
	}
	_, err := findTurbo()
	return err != nil && !fastjpeg.Accepts(file)
}

// adaptJPEGReader adapts jpeg.Decode or jpeg.DecodeConfig to take a byte slice. These are the fallbacks for when
// libjpeg-turbo is missing. If read fails because the file uses a feature that only libjpeg-turbo supports, the error
// reports the missing library rather than a corrupt file.
func adaptJPEGReader[T any](read func(io.Reader) (T, error)) func([]byte) (T, error) {
	return func(file []byte) (T, error) {
		result, err := readStandardJPEG(read, file)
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

var errSubsampling = jpeg.UnsupportedError("luma/chroma subsampling ratio")

// readStandardJPEG calls read, which is jpeg.Decode or jpeg.DecodeConfig, unless the file has unusual chroma subsampling.
// Go 1.26 rejects such a file, and Go 1.27 decodes it. Rejecting it here gives every build the same rows.
func readStandardJPEG[T any](read func(io.Reader) (T, error), file []byte) (result T, err error) {
	for marker, data := range jpegSegments(file) {
		if marker == startOfScan {
			break
		}
		isFrame := baselineFrame <= marker && marker <= progressiveFrame
		has8Bits := bytes.HasPrefix(data, []byte{8}) // libjpeg-turbo would not help with other depths
		if isFrame && has8Bits && hasUnusualSubsampling(data) {
			return result, errSubsampling
		}
	}
	return read(bytes.NewReader(file))
}

// hasUnusualSubsampling reports whether a frame header has valid sampling factors other than those of 4:4:4, 4:4:0, 4:2:2,
// 4:2:0, 4:1:1 and 4:1:0, or for four components, other than those that Adobe's programs write.
func hasUnusualSubsampling(frame []byte) bool {
	const firstFactors, componentSize = 7, 3 // in bytes
	var factors []byte                       // for each component, the horizontal factor in the high 4 bits, then the vertical one
	for i := firstFactors; i < len(frame); i += componentSize {
		h, v := frame[i]>>4, frame[i]&15
		if min(h, v) < 1 || max(h, v) > 4 {
			return false // the file is corrupt
		}
		factors = append(factors, frame[i])
	}
	if slices.ContainsFunc(factors, func(f byte) bool { return f>>4 == 3 || f&15 == 3 }) {
		return true
	}
	switch len(factors) {
	case 3:
		luma, chroma := factors[0], factors[1]
		dividesLuma := (luma>>4)%(chroma>>4) == 0 && (luma&15)%(chroma&15) == 0
		return luma&15 == 4 || !dividesLuma || factors[2] != chroma
	case 4:
		return string(factors) != "\x11\x11\x11\x11" && string(factors) != "\x22\x11\x11\x22"
	}
	return false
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
	_, isUnsupported := errors.AsType[jpeg.UnsupportedError](err)
	frame := slices.Concat(header[baselineFrame], header[extendedFrame], header[progressiveFrame])
	hasFourChannels := len(frame) > 5 && frame[0] == 8 && frame[5] == 4 // the bits per sample, and the number of components
	switch {
	case !bytes.Contains(fromLastScan, []byte{0xff, endOfImage}):
		return "" // a truncated file is invalid for every decoder
	case header[arithmeticFrame] != nil || header[arithmeticProgressiveFrame] != nil:
		return "arithmetic coding"
	case err == errSubsampling:
		return "unusual chroma subsampling"
	case isUnsupported && hasFourChannels && !bytes.HasPrefix(header[firstApplication+14], []byte("Adobe")):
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
