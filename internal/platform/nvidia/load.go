//go:build cuda || (linux && (amd64 || arm64) && !static && !noopenblas)

package nvidia

import (
	"runtime"

	"github.com/ebitengine/purego"
)

// Supported reports whether this build can load libraries.
const Supported = true

func dlopen(path string) (uintptr, error) {
	runtime.LockOSThread() // each thread has its own dlerror
	defer runtime.UnlockOSThread()
	return purego.Dlopen(path, purego.RTLD_NOW|purego.RTLD_LOCAL)
}

func dlsym(library uintptr, name string) uintptr {
	address, _ := purego.Dlsym(library, name) // an error only means that the symbol is missing
	return address
}

func call(function uintptr, args []uintptr) uintptr {
	result, _, _ := purego.SyscallN(function, args...)
	return result
}

func bind(f any, function uintptr) { purego.RegisterFunc(f, function) }
