//go:build !amd64 && !arm64

package gemm

func supportedKernels() []kernel { return nil }
