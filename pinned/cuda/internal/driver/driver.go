//go:build cuda

// Package driver loads NVIDIA's driver when the program starts, and turns its
// error codes into errors.
package driver

// #cgo CFLAGS: -I${SRCDIR}/../../include
// #cgo LDFLAGS: -ldl
// #include "driver.h"
import "C"

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"unsafe"
)

// Code is an error code of the driver, a CUresult. An Error wraps it, for
// errors.Is.
type Code int

// Codes that need their own handling.
const (
	OutOfMemory  Code = 2
	DriverTooOld Code = 35
	NoDevice     Code = 100
	NewerPTX     Code = 222 // the PTX is too new for the driver
	NoLibrary    Code = 303 // libcuda.so.1 is missing
	NotReady     Code = 600
)

// Error returns the name of the code and the driver's text for it.
func (c Code) Error() string {
	var name, text *C.char
	if C.cuGetErrorName(C.CUresult(c), &name) != 0 || C.cuGetErrorString(C.CUresult(c), &text) != 0 || name == nil || text == nil {
		return fmt.Sprintf("CUDA error %d", int(c))
	}
	return fmt.Sprintf("%s (%d): %s", C.GoString(name), int(c), C.GoString(text))
}

// Error is a failed call of the driver. If queued work fails, the next call
// returns its error, whichever call that is.
type Error struct {
	Call string // the name of the function
	Code Code
}

// Error returns a text like "cuda: cuMemAlloc: CUDA_ERROR_OUT_OF_MEMORY (2):
// out of memory".
func (e *Error) Error() string { return fmt.Sprintf("cuda: %s: %v", e.Call, e.Code) }

// Unwrap returns the code.
func (e *Error) Unwrap() error { return e.Code }

// Failed returns the error of a call by package cu as an *[Error]; nil if err
// is nil.
func Failed(call string, err error) error {
	if err == nil {
		return nil
	}
	for e := err; e != nil; e = errors.Unwrap(e) {
		if v := reflect.ValueOf(e); v.Kind() == reflect.Int { // cu's type has no exported name
			return &Error{call, Code(v.Int())}
		}
	}
	return fmt.Errorf("cuda: %s: %w", call, err)
}

// Result returns the error for a CUresult that a call returned; nil for
// success.
func Result(call string, code int) error {
	if code == 0 {
		return nil
	}
	return &Error{call, Code(code)}
}

// Ready returns nil if the driver is loaded, and otherwise says what to do.
func Ready() error {
	var why *C.char
	switch code := Code(C.driver_state(&why)); code {
	case 0:
		return nil
	case NoLibrary:
		return fmt.Errorf("cuda: no driver: %s: install NVIDIA's driver, which has libcuda.so.1; start a container with the NVIDIA Container Toolkit: %w", C.GoString(why), code)
	case NoDevice:
		return NoDeviceError()
	case DriverTooOld:
		return fmt.Errorf("cuda: the driver is older than its libcuda.so.1: update it, or remove CUDA's compat folder from LD_LIBRARY_PATH: %w", code)
	default:
		return fmt.Errorf("cuda: the driver doesn't start: %w", &Error{"cuInit", code})
	}
}

// NoDeviceError returns the error for a driver that finds no GPU.
func NoDeviceError() error {
	return fmt.Errorf("cuda: the driver finds no GPU%s: %w", Visible(), NoDevice)
}

// Visible returns the value of CUDA_VISIBLE_DEVICES for an error; "" if it
// isn't set.
func Visible() string {
	if v, ok := os.LookupEnv("CUDA_VISIBLE_DEVICES"); ok {
		return fmt.Sprintf(" (CUDA_VISIBLE_DEVICES is %q)", v)
	}
	return ""
}

// UUID returns the UUID of a device. Package cu calls an older function, which
// gives all MIG instances of a GPU the same one.
func UUID(device int) (string, error) {
	var id [16]byte
	code := C.cuDeviceGetUuid_v2((*C.CUuuid)(unsafe.Pointer(&id)), C.CUdevice(device))
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), Result("cuDeviceGetUuid", int(code))
}
