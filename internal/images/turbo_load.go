//go:build (linux || darwin) && (amd64 || arm64) && !static && !noopenblas

package images

import (
	"errors"
	"image"
	"io"
	"unsafe"

	"github.com/ebitengine/purego"
)

// Constants from turbojpeg.h. They are the same in versions 2 and 3 of the library.
const (
	pixelsRGBA = 7  // TJPF_RGBA
	pixelsCMYK = 11 // TJPF_CMYK
	spaceCMYK  = 3  // TJCS_CMYK
	spaceYCCK  = 4  // TJCS_YCCK
)

var turboLibrary = library{
	name:     "libjpeg-turbo",
	linux:    "libturbojpeg.so.0",
	darwin:   "libturbojpeg.dylib",
	formula:  "jpeg-turbo",
	packages: "libturbojpeg0 (Debian), libturbojpeg (Ubuntu), turbojpeg (Fedora), libjpeg-turbo (Arch) or jpeg-turbo (Homebrew)",
}

func loadTurbo() (*turbo, error) {
	var create, destroy, readHeader, decompress, errorCode, errorText uintptr
	name, err := turboLibrary.load(symbolTable{
		"tjInitDecompress": &create, "tjDestroy": &destroy, "tjDecompressHeader3": &readHeader,
		"tjDecompress2": &decompress, "tjGetErrorCode": &errorCode, "tjGetErrorStr2": &errorText,
	})
	if err != nil {
		return nil, err
	}
	t := &turbo{path: name}
	var message func(uintptr) string
	purego.RegisterFunc(&message, errorText)

	// Create a new handle for each call, which takes a microsecond. A reused handle would apply the previous file's
	// tables to a file whose tables are missing.
	withHandle := func(call func(handle uintptr) uintptr) (warned bool, err error) {
		handle, _, _ := purego.SyscallN(create)
		if handle == 0 {
			return false, errors.New("libjpeg-turbo failed to allocate memory")
		}
		defer purego.SyscallN(destroy, handle)
		if int32(call(handle)) == 0 {
			return false, nil
		}
		if code, _, _ := purego.SyscallN(errorCode, handle); int32(code) == 0 { // TJERR_WARNING
			return true, nil
		}
		return false, errors.New(message(handle))
	}
	t.header = func(file []byte) (image.Point, bool, error) {
		var width, height, subsampling, space int32
		warned, err := withHandle(func(handle uintptr) uintptr {
			rc, _, _ := purego.SyscallN(readHeader, handle, uintptr(unsafe.Pointer(&file[0])), uintptr(len(file)),
				uintptr(unsafe.Pointer(&width)), uintptr(unsafe.Pointer(&height)), uintptr(unsafe.Pointer(&subsampling)), uintptr(unsafe.Pointer(&space)))
			return rc
		})
		if width > 0 && height > 0 {
			err = nil // the call also fails for unusual subsampling, which the library can still decode
		} else if warned {
			err = io.ErrUnexpectedEOF
		}
		return image.Pt(int(width), int(height)), space == spaceCMYK || space == spaceYCCK, err
	}
	t.decode = func(dst, file []byte, size image.Point, cmyk bool) (bool, error) {
		format := uintptr(pixelsRGBA)
		if cmyk {
			format = pixelsCMYK
		}
		return withHandle(func(handle uintptr) uintptr {
			rc, _, _ := purego.SyscallN(decompress, handle, uintptr(unsafe.Pointer(&file[0])), uintptr(len(file)),
				uintptr(unsafe.Pointer(&dst[0])), uintptr(size.X), 0, uintptr(size.Y), format, 0)
			return rc
		})
	}
	return t, nil
}
