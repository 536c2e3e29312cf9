//go:build (linux || darwin) && (amd64 || arm64) && !static && !noopenblas

package images

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"unsafe"

	"github.com/ebitengine/purego"
	"golang.org/x/sys/unix"
)

// A library describes a shared C library that is loaded at run time.
type library struct {
	name          string
	linux, darwin string // the library's file name on Linux and on macOS
	formula       string // the name of the Homebrew formula
	packages      string // the packages to suggest if the library is missing
	dependency    string // another shared library that some versions require on Linux, or ""
}

// symbolTable maps the name of each C function to the variable that receives its address.
type symbolTable map[string]*uintptr

// load opens the library, resolves the wanted symbols, and returns the library's path. It prefers the system's copy,
// which receives updates, to the copy that the Python wheel bundles next to the executable.
func (l library) load(wanted symbolTable) (path string, err error) {
	names := []string{l.linux}
	if runtime.GOOS == "darwin" {
		names = []string{l.darwin, filepath.Join("/opt/homebrew/opt", l.formula, "lib", l.darwin), filepath.Join("/usr/local/opt", l.formula, "lib", l.darwin)}
	}
	if program, err := os.Executable(); err == nil {
		names = append(names, filepath.Join(filepath.Dir(program), names[0]))
	}
	var first error // the error from loading the system's copy
	for _, name := range names {
		if l.dependency != "" && filepath.IsAbs(name) {
			// The dynamic linker does not search the library's directory, but it reuses a dependency that is already
			// loaded. If a required dependency is missing, loading the library below reports the error.
			_, _ = purego.Dlopen(filepath.Join(filepath.Dir(name), l.dependency), purego.RTLD_NOW|purego.RTLD_LOCAL)
		}
		if path, err = wanted.resolve(name); err == nil {
			return path, nil
		}
		first = cmp.Or(first, err)
	}
	return "", fmt.Errorf("cannot load %s: %w; install %s", l.name, first, l.packages)
}

// resolve opens the named shared library, and stores the address of every function in the table. It returns the
// library's path.
func (f symbolTable) resolve(name string) (path string, err error) {
	runtime.LockOSThread() // dlerror is thread-local
	defer runtime.UnlockOSThread()
	lib, err := purego.Dlopen(name, purego.RTLD_NOW|purego.RTLD_LOCAL)
	if err != nil {
		return "", err
	}
	var last uintptr
	for function, address := range f {
		if last, err = purego.Dlsym(lib, function); err != nil {
			return "", fmt.Errorf("library %s is too old: %w", name, err)
		}
		*address = last
	}
	return libraryPath(last, name), nil
}

// libraryPath returns the path of the shared library that contains the given function address. It returns fallback if
// dladdr cannot determine the path.
func libraryPath(function uintptr, fallback string) string {
	dladdr, err := purego.Dlsym(purego.RTLD_DEFAULT, "dladdr")
	if err != nil {
		return fallback
	}
	var info struct { // Dl_info
		file    *byte
		_, _, _ uintptr
	}
	if found, _, _ := purego.SyscallN(dladdr, function, uintptr(unsafe.Pointer(&info))); int32(found) == 0 || info.file == nil {
		return fallback
	}
	return unix.BytePtrToString(info.file)
}
