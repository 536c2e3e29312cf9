//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package gemm

import "errors"

func openBLAS() (*Engine, error) {
	return nil, errors.New("this build does not support OpenBLAS; select the go backend with SHARDFEED_BLAS or nn.SetBLAS, " +
		"or build for Linux or macOS (amd64 or arm64) without the static and noopenblas tags")
}
