// Package driver initializes the NVIDIA driver on first use, and turns its
// error codes into errors.
package driver

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"sync"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
)

// Code is an error code of the driver, a CUresult. An Error wraps it, for
// errors.Is.
type Code int

// Error codes that need special handling.
const (
	OutOfMemory  Code = 2
	NoDevice     Code = 100
	NewerPTX     Code = 222 // the PTX is too new for the driver
	NoLibrary    Code = 303 // libcuda.so.1 is missing
	NotReady     Code = 600
	NotSupported Code = 801

	DriverMismatch     Code = 803 // libcuda.so.1 doesn't match the kernel module
	CompatNotSupported Code = 804 // the GPU doesn't support forward compatibility
)

// Error returns the error code's name and description, as reported by the CUDA driver.
func (c Code) Error() string {
	name, text := c.lookupString("cuGetErrorName"), c.lookupString("cuGetErrorString")
	if name == "" || text == "" {
		return fmt.Sprintf("CUDA error %d", int(c))
	}
	return fmt.Sprintf("%s (%d): %s", name, int(c), text)
}

// lookupString returns the name or description of error code c by calling the named driver function, which is
// "cuGetErrorName" or "cuGetErrorString". It returns "" on failure.
func (c Code) lookupString(function string) string {
	var first *byte
	if Call(function, uintptr(c), uintptr(unsafe.Pointer(&first))) != nil || first == nil {
		return ""
	}
	length := nvidia.Process.Call("strlen", uintptr(unsafe.Pointer(first)))
	return string(unsafe.Slice(first, length))
}

// Error describes a failed driver call. If asynchronous GPU work fails, the error is returned
// by whichever driver call comes next.
type Error struct {
	Call string // the name of the function
	Code Code
}

// Error returns a message such as "cuda: cuMemAlloc: CUDA_ERROR_OUT_OF_MEMORY (2): out of memory".
func (e *Error) Error() string { return fmt.Sprintf("cuda: %s: %v", e.Call, e.Code) }

// Unwrap returns the CUDA error code.
func (e *Error) Unwrap() error { return e.Code }

// Failed converts an error from Call, or from the CUDA bindings in package cu, to an *[Error] that names the call.
// An error that contains no code is only prefixed with that name. Failed returns nil if err is nil.
func Failed(call string, err error) error {
	if err == nil {
		return nil
	}
	for e := err; e != nil; e = errors.Unwrap(e) {
		// Package cu does not export the type of its codes, so accept any error that is an int.
		if v := reflect.ValueOf(e); v.Kind() == reflect.Int {
			return &Error{call, Code(v.Int())}
		}
	}
	return fmt.Errorf("cuda: %s: %w", call, err)
}

// Call calls the named driver function, as nvidia.Library.Call does. Its error is a Code.
//
//go:uintptrescapes
func Call(name string, args ...uintptr) error {
	library, err := nvidia.Driver()
	if err != nil {
		return NoLibrary
	}
	if library.Address(name) == 0 {
		return NotSupported
	}
	if code := library.Call(name, args...); code != 0 {
		return Code(code)
	}
	return nil
}

var initOnce = sync.OnceValue(func() error { return Call("cuInit", 0) })

// Ready initializes the driver, once. If that fails, the error says what to do.
func Ready() error {
	_, err := nvidia.Driver()
	if !nvidia.Supported { // this build cannot load libraries, and err says so
		return fmt.Errorf("cuda: %w: %w", err, NoLibrary)
	}
	if err != nil {
		return fmt.Errorf("cuda: no driver found: %w; install the NVIDIA driver (libcuda.so.1), "+
			"or use the NVIDIA Container Toolkit if running in a container: %w", err, NoLibrary)
	}
	switch code := initOnce(); code {
	case nil:
		return nil
	case NoDevice:
		return NoDeviceError()
	case DriverMismatch, CompatNotSupported:
		return fmt.Errorf("cuda: the CUDA library (libcuda.so.1) does not match the NVIDIA kernel driver: %w; "+
			"update the driver and reboot, or remove CUDA's compat directory (such as /usr/local/cuda/compat) "+
			"from the library search path", Failed("cuInit", code))
	default:
		return fmt.Errorf("cuda: failed to initialize the driver: %w", Failed("cuInit", code))
	}
}

// NoDeviceError returns the error for a driver that finds no GPU.
func NoDeviceError() error {
	return fmt.Errorf("cuda: no GPU found%s: %w", Visible(), NoDevice)
}

// Visible formats CUDA_VISIBLE_DEVICES as a suffix for error messages. It returns "" if the variable
// isn't set.
func Visible() string {
	if v, ok := os.LookupEnv("CUDA_VISIBLE_DEVICES"); ok {
		return fmt.Sprintf(" (CUDA_VISIBLE_DEVICES is %q)", v)
	}
	return ""
}

// UUID returns the UUID of a device. It bypasses package cu, whose older driver call
// gives the same UUID to all MIG instances (partitions) of a GPU.
func UUID(device int) (string, error) {
	var id [16]byte
	err := Call("cuDeviceGetUuid_v2", uintptr(unsafe.Pointer(&id)), uintptr(device))
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), Failed("cuDeviceGetUuid", err)
}

const (
	pciDomain = 50 // CU_DEVICE_ATTRIBUTE_PCI_DOMAIN_ID
	pciBus    = 33 // CU_DEVICE_ATTRIBUTE_PCI_BUS_ID
	pciDevice = 34 // CU_DEVICE_ATTRIBUTE_PCI_DEVICE_ID
)

// PCI returns the PCI address of a device.
func PCI(device int) (string, error) {
	var parts [3]int32
	for i, attribute := range []uintptr{pciDomain, pciBus, pciDevice} {
		if err := Call("cuDeviceGetAttribute", uintptr(unsafe.Pointer(&parts[i])), attribute, uintptr(device)); err != nil {
			return "", Failed("cuDeviceGetAttribute", err)
		}
	}
	return fmt.Sprintf("%04x:%02x:%02x.0", parts[0], parts[1], parts[2]), nil
}
