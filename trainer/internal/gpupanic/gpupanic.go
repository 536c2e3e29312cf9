// Package gpupanic reports an error if a model that was written for CPUs is run on a GPU.
//
// A custom model doesn't declare where it runs. The first sign is a panic, when it
// reads a batch or a parameter that has no host memory.
package gpupanic

import (
	"fmt"
	"runtime/debug"
)

// Catch calls f, which runs a model. If onGPU is true, it converts a panic in f to an error. The error includes the
// stack trace, because the panic may be unrelated to the GPU.
func Catch(onGPU bool, f func() error) (err error) {
	if !onGPU {
		return f()
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the model failed on a GPU: %v; if it was written for CPUs, "+
				"train on CPUs, or pass its layers and loss function to Backend.Model\n\n%s", p, debug.Stack())
		}
	}()
	return f()
}
