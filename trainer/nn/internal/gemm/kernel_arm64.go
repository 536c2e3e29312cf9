package gemm

// supportedKernels returns the NEON kernel, which every arm64 CPU can run.
func supportedKernels() []kernel {
	return []kernel{{name: "NEON", rows: 4, cols: 16, assembly: tileNEON}}
}

func tileNEON(c, a, b *float32, cStride, aStride, aStep, depth int, accumulate bool)
