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

// A library is a C library that is loaded when the program runs.
type library struct {
	name          string
	linux, darwin string // the names of its file
	formula       string // its name in Homebrew
	install       string // the packages that have it
	needs         string // a file that some versions need on Linux, or ""
}

// functions maps each function's name to the variable that receives its address.
type functions map[string]*uintptr

// load finds the functions of the library, and returns the path of its file. The file of the system
// comes first, since the system updates it. A wheel for Python has another beside the program.
func (l library) load(wanted functions) (path string, err error) {
	names := []string{l.linux}
	if runtime.GOOS == "darwin" {
		names = []string{l.darwin, filepath.Join("/opt/homebrew/opt", l.formula, "lib", l.darwin), filepath.Join("/usr/local/opt", l.formula, "lib", l.darwin)}
	}
	if program, err := os.Executable(); err == nil {
		names = append(names, filepath.Join(filepath.Dir(program), names[0]))
	}
	var first error // about the library of the system
	for _, name := range names {
		if l.needs != "" && filepath.IsAbs(name) {
			// The dynamic linker doesn't look beside the library, but reuses a dependency that is already loaded.
			// If the file is needed and missing, loading the library says so.
			_, _ = purego.Dlopen(filepath.Join(filepath.Dir(name), l.needs), purego.RTLD_NOW|purego.RTLD_LOCAL)
		}
		if path, err = wanted.find(name); err == nil {
			return path, nil
		}
		first = cmp.Or(first, err)
	}
	return "", fmt.Errorf("cannot load %s: %w; install %s", l.name, first, l.install)
}

// find loads a file and looks up the functions. It returns the path of the file.
func (f functions) find(name string) (path string, err error) {
	runtime.LockOSThread() // each thread has its own dlerror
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
	return fileOf(last, name), nil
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
