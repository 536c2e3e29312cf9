//go:build (linux || darwin) && (amd64 || arm64) && !noopenblas

package images

import (
	"cmp"
	"errors"
	"fmt"
	"image"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"unsafe"

	"github.com/ebitengine/purego"
	"golang.org/x/sys/unix"
)

// Constants of turbojpeg.h. Versions 2 and 3 of the library have the same.
const (
	pixelsRGBA = 7  // TJPF_RGBA
	pixelsCMYK = 11 // TJPF_CMYK
	spaceCMYK  = 3  // TJCS_CMYK
	spaceYCCK  = 4  // TJCS_YCCK
)

// libraries returns the names under which libjpeg-turbo may be found. The one of the
// system comes first, since the system updates it. A wheel for Python has another
// beside the program.
func libraries() []string {
	names := []string{"libturbojpeg.so.0"}
	if runtime.GOOS == "darwin" {
		names = []string{"libturbojpeg.dylib", "/opt/homebrew/opt/jpeg-turbo/lib/libturbojpeg.dylib", "/usr/local/opt/jpeg-turbo/lib/libturbojpeg.dylib"}
	}
	if program, err := os.Executable(); err == nil {
		names = append(names, filepath.Join(filepath.Dir(program), names[0]))
	}
	return names
}

func loadTurbo() (t *turbo, err error) {
	var first error // about the library of the system
	for _, name := range libraries() {
		if t, err = openTurbo(name); err == nil {
			return t, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, fmt.Errorf("can't load libjpeg-turbo: %w: install libturbojpeg0 (Debian), libturbojpeg (Ubuntu), turbojpeg (Fedora), libjpeg-turbo (Arch) or jpeg-turbo (Homebrew)", first)
}

func openTurbo(name string) (*turbo, error) {
	lib, err := purego.Dlopen(name, purego.RTLD_NOW|purego.RTLD_LOCAL)
	if err != nil {
		return nil, err
	}
	var create, destroy, readHeader, decompress, errorCode, errorText uintptr
	for function, address := range map[string]*uintptr{
		"tjInitDecompress": &create, "tjDestroy": &destroy, "tjDecompressHeader3": &readHeader,
		"tjDecompress2": &decompress, "tjGetErrorCode": &errorCode, "tjGetErrorStr2": &errorText,
	} {
		if *address, err = purego.Dlsym(lib, function); err != nil {
			return nil, fmt.Errorf("%s is older than version 2: %w", name, err)
		}
	}
	t := &turbo{name: fileOf(create, name)}
	var message func(uintptr) string
	purego.RegisterFunc(&message, errorText)

	// Each call has a handle of its own, which takes a microsecond. A handle that has
	// decoded a file would use its tables for the next one, if that lacks some.
	with := func(call func(handle uintptr) uintptr) (warned bool, err error) {
		handle, _, _ := purego.SyscallN(create)
		if handle == 0 {
			return false, errors.New("libjpeg-turbo has no memory")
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
		warned, err := with(func(handle uintptr) uintptr {
			rc, _, _ := purego.SyscallN(readHeader, handle, uintptr(unsafe.Pointer(&file[0])), uintptr(len(file)),
				uintptr(unsafe.Pointer(&width)), uintptr(unsafe.Pointer(&height)), uintptr(unsafe.Pointer(&subsampling)), uintptr(unsafe.Pointer(&space)))
			return rc
		})
		if width > 0 && height > 0 {
			err = nil // it also fails if the subsampling is unusual, but can decode that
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
		return with(func(handle uintptr) uintptr {
			rc, _, _ := purego.SyscallN(decompress, handle, uintptr(unsafe.Pointer(&file[0])), uintptr(len(file)),
				uintptr(unsafe.Pointer(&dst[0])), uintptr(size.X), 0, uintptr(size.Y), format, 0)
			return rc
		})
	}
	return t, nil
}

// fileOf returns the path of the library that has a function, or name if the system
// can't tell.
func fileOf(function uintptr, name string) string {
	dladdr, err := purego.Dlsym(purego.RTLD_DEFAULT, "dladdr")
	if err != nil {
		return name
	}
	var info struct { // Dl_info
		file    *byte
		_, _, _ uintptr
	}
	if found, _, _ := purego.SyscallN(dladdr, function, uintptr(unsafe.Pointer(&info))); int32(found) == 0 || info.file == nil {
		return name
	}
	return unix.BytePtrToString(info.file)
}
