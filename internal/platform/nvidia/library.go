// Package nvidia finds and calls NVIDIA's libraries at run time, without cgo. It compiles on all
// systems, so its users need no build constraints. If a build can't load libraries, Open says so.
package nvidia

import (
	"fmt"
	"os"
	"strings"
	"sync"
)

// Library is a C library that is loaded. It stays so until the process ends.
type Library struct {
	Path string // as it was given to Open

	handle    uintptr
	addresses sync.Map // of symbols, by name
}

// Process has the symbols of the program, which include those of C's standard library.
var Process = &Library{Path: "the program"} // the handle 0 is RTLD_DEFAULT

// Driver loads NVIDIA's driver. It doesn't start it, which can take seconds.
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

// Absent reports whether an error of Open only says that the library isn't installed. It is false
// for a file that is damaged, or that needs a missing one.
func Absent(path string, err error) bool {
	return strings.HasPrefix(err.Error(), path+": cannot open shared object file")
}

// Address returns the address of a function or variable, or 0 if there is none of that name.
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

// Bind makes the Go function that f points to call a C function, which must exist. It is for
// functions with strings or structs. Its calls are slower than those of Call.
func (l *Library) Bind(f any, name string) { bind(f, l.Address(name)) }

// Text calls a function that returns a string.
func (l *Library) Text(name string, arg uintptr) string {
	var text func(uintptr) string
	l.Bind(&text, name)
	return text(arg)
}

// File returns the file that has a function, or Path if the system doesn't tell. Path may be a name that the linker has searched for.
func (l *Library) File(function string) string {
	mappings, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(mappings)) {
		var begin, end uintptr
		_, _ = fmt.Sscanf(line, "%x-%x", &begin, &end) // after an error, the range is empty
		if at := strings.Index(line, "/"); at >= 0 && begin <= l.Address(function) && l.Address(function) < end {
			return strings.TrimSpace(line[at:])
		}
	}
	return l.Path
}
