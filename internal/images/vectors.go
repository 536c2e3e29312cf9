package images

import (
	"runtime"

	"golang.org/x/sys/cpu"
)

// InstructionSet returns the instruction set that is used to resize, transform and store images on this CPU:
// "AVX2", "NEON", or "scalar" for portable Go.
func InstructionSet() string {
	switch {
	case runtime.GOARCH == "amd64" && cpu.X86.HasAVX2:
		return "AVX2"
	case runtime.GOARCH == "arm64" && cpu.ARM64.HasASIMD:
		return "NEON"
	}
	return "scalar"
}
