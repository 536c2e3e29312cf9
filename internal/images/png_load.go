//go:build (linux || darwin) && (amd64 || arm64) && !static && !noopenblas

package images

import (
	"unsafe"

	"github.com/ebitengine/purego"
)

var deflateLibrary = library{
	name:     "libdeflate",
	linux:    "libdeflate.so.0",
	darwin:   "libdeflate.dylib",
	formula:  "libdeflate",
	packages: "libdeflate0 (Debian, Ubuntu) or libdeflate (Fedora, Arch, Homebrew)",
}

func loadDeflate() (*libdeflate, error) {
	var create, destroy, decompress uintptr
	name, err := deflateLibrary.load(symbolTable{
		"libdeflate_alloc_decompressor": &create,
		"libdeflate_free_decompressor":  &destroy,
		"libdeflate_zlib_decompress_ex": &decompress,
	})
	if err != nil {
		return nil, err
	}
	inflate := func(dst, src []byte) bool {
		handle, _, _ := purego.SyscallN(create)
		if handle == 0 {
			return false
		}
		defer purego.SyscallN(destroy, handle)
		var read uintptr
		// The last argument, a pointer to the output size, is NULL. This makes the call fail unless it fills dst
		// exactly.
		rc, _, _ := purego.SyscallN(decompress, handle, uintptr(unsafe.Pointer(&src[0])), uintptr(len(src)),
			uintptr(unsafe.Pointer(&dst[0])), uintptr(len(dst)), uintptr(unsafe.Pointer(&read)), 0)
		return int32(rc) == 0 && int(read) == len(src)
	}
	return &libdeflate{name, inflate}, nil
}
