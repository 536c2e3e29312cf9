package gemm

import "golang.org/x/sys/cpu"

// supportedKernels returns the kernels that this CPU can run, fastest first.
func supportedKernels() (kernels []kernel) {
	if cpu.X86.HasAVX512 && cpu.X86.HasAVX512F { // GODEBUG can turn off either flag
		kernels = append(kernels, kernel{name: "AVX-512", rows: 8, cols: 32, assembly: tileAVX512})
	}
	if cpu.X86.HasAVX2 && cpu.X86.HasFMA {
		kernels = append(kernels, kernel{name: "AVX2", rows: 6, cols: 16, assembly: tileAVX2})
	}
	return kernels
}

func tileAVX512(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)

func tileAVX2(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
