//go:build cuda

package probe

import "github.com/shardfeed/shardfeed/pinned/cuda/inventory"

// GPUSupport reports whether the program was built with -tags cuda.
const GPUSupport = true

// Inventory returns a description of each GPU.
func Inventory() (lines []string, err error) {
	inv, err := inventory.Probe()
	for _, g := range inv.GPUs {
		lines = append(lines, g.String())
	}
	return lines, err
}
