package images

import (
	"runtime"

	"golang.org/x/sys/cpu"
)

// Kernels returns the instructions with which this processor resizes, changes and stores images:
// "AVX2", "NEON", or "scalar" for portable Go.
func Kernels() string {
	switch {
	case runtime.GOARCH == "amd64" && cpu.X86.HasAVX2:
		return "AVX2"
	case runtime.GOARCH == "arm64" && cpu.ARM64.HasASIMD:
		return "NEON"
	}
	return "scalar"
}
