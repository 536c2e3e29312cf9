// Package nvidia finds and calls NVIDIA's libraries at run time, without cgo. It compiles on all platforms, so
// callers need no build constraints. In builds that cannot load libraries, Open returns an error.
package nvidia

import (
	"fmt"
	"os"
	"strings"
	"sync"
)

// Library is a loaded C shared library. It is never unloaded.
type Library struct {
	Path string // the name or path passed to Open

	handle    uintptr
	addresses sync.Map // caches symbol addresses by name
}

// Process provides the symbols of the running program, including those of the C standard library.
var Process = &Library{Path: "the program"} // the handle 0 is RTLD_DEFAULT

// Driver loads the NVIDIA driver library. It does not initialize the driver, which can take seconds.
var Driver = sync.OnceValues(func() (*Library, error) { return Open("libcuda.so.1") })

// Open loads a library. It fails if one of the functions is missing.
func Open(path string, functions ...string) (*Library, error) {
	handle, err := dlopen(path)
	if err != nil {
		return nil, err
	}
	l := &Library{Path: path, handle: handle}
	for _, name := range functions {
		if l.Address(name) == 0 {
			return nil, fmt.Errorf("%s: function %s not found; the library is too old or is not the expected library", path, name)
		}
	}
	return l, nil
}

// IsNotInstalled reports whether err, returned by Open(path), means that the library is not installed. It returns
// false if the library is corrupt or has a missing dependency.
func IsNotInstalled(path string, err error) bool {
	return strings.HasPrefix(err.Error(), path+": cannot open shared object file")
}

// Address returns the address of the named function or variable, or 0 if it does not exist.
func (l *Library) Address(name string) uintptr {
	address, ok := l.addresses.Load(name)
	if !ok {
		address = dlsym(l.handle, name)
		l.addresses.Store(name, address)
	}
	return address.(uintptr)
}

// Call calls a function that takes integers and pointers, and returns an int. The function must
// exist. Convert a pointer to uintptr in the list of arguments, so that it stays valid.
//
//go:uintptrescapes
func (l *Library) Call(name string, args ...uintptr) int32 {
	return int32(call(l.Address(name), args))
}

// Bind sets the function variable that f points to, so that it calls the named C function, which must exist. Use it
// for functions that take or return strings or structs. Such calls are slower than Call.
func (l *Library) Bind(f any, name string) { bind(f, l.Address(name)) }

// Text calls the named C function with arg, and returns its string result.
func (l *Library) Text(name string, arg uintptr) string {
	var text func(uintptr) string
	l.Bind(&text, name)
	return text(arg)
}

// File returns the path of the shared object that contains the named function. If that cannot be determined, it
// returns l.Path, which may be a bare library name.
func (l *Library) File(function string) string {
	mappings, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(mappings)) {
		var begin, end uintptr
		_, _ = fmt.Sscanf(line, "%x-%x", &begin, &end) // on error, the range is empty
		if at := strings.Index(line, "/"); at >= 0 && begin <= l.Address(function) && l.Address(function) < end {
			return strings.TrimSpace(line[at:])
		}
	}
	return l.Path
}
