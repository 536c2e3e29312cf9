//go:build !cuda

package probe

// GPUSupport reports whether the program was built with -tags cuda.
const GPUSupport = false

// Inventory returns a description of each GPU. Without GPUSupport it knows of none.
func Inventory() ([]string, error) { return nil, nil }
