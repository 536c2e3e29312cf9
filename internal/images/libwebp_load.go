//go:build (linux || darwin) && (amd64 || arm64) && !static && !noopenblas

package images

import (
	"fmt"
	"image"
	"unsafe"

	"github.com/ebitengine/purego"
)

var webpLibrary = library{
	name:       "libwebp",
	linux:      "libwebp.so.7",
	darwin:     "libwebp.dylib",
	formula:    "webp",
	packages:   "libwebp7 (Debian, Ubuntu), libwebp (Fedora, Arch) or webp (Homebrew)",
	dependency: "libsharpyuv.so.0",
}

// Constants from webp/decode.h.
const (
	webpABI  = 0x0209 // WEBP_DECODER_ABI_VERSION; the library compares only the upper byte
	webpRGBA = 1      // MODE_RGBA
)

// webpConfig mirrors the memory layout of libwebp's WebPDecoderConfig struct. Unused fields are blank.
type webpConfig struct {
	_ [10]int32 // WebPBitstreamFeatures

	// WebPDecBuffer
	colorspace int32
	_, _       int32 // width and height
	external   int32
	pix        *byte
	stride     int32
	size       uintptr
	_          [7]uintptr // the rest of the union with WebPYUVABuffer
	_          [4]uint32
	_          uintptr

	// WebPDecoderOptions
	_, _                     int32 // bypass_filtering and no_fancy_upsampling
	crop                     int32
	left, top, width, height int32
	_                        [12]int32 // scaling, threads, dithering, flipping and padding
}

func loadWebP() (*libwebp, error) {
	var initialize, decompress uintptr
	name, err := webpLibrary.load(symbolTable{"WebPInitDecoderConfigInternal": &initialize, "WebPDecode": &decompress})
	if err != nil {
		return nil, err
	}
	// WebPInitDecoderConfigInternal only checks the ABI version and zeroes the config, so one call is enough.
	if ok, _, _ := purego.SyscallN(initialize, uintptr(unsafe.Pointer(new(webpConfig))), webpABI); int32(ok) == 0 {
		return nil, fmt.Errorf("library %s is not compatible with libwebp version 1; install %s", name, webpLibrary.packages)
	}
	decode := func(dst []byte, stride int, chunks []byte, region image.Rectangle) bool {
		config := &webpConfig{
			colorspace: webpRGBA, external: 1, pix: &dst[0], stride: int32(stride), size: uintptr(len(dst)),
			crop: 1, left: int32(region.Min.X), top: int32(region.Min.Y), width: int32(region.Dx()), height: int32(region.Dy()),
		}
		status, _, _ := purego.SyscallN(decompress, uintptr(unsafe.Pointer(&chunks[0])), uintptr(len(chunks)), uintptr(unsafe.Pointer(config)))
		return int32(status) == 0
	}
	return &libwebp{name, decode}, nil
}
