//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package gemm

import "errors"

func openBLAS() (*Engine, error) {
	return nil, errors.New("this build does not support OpenBLAS; select the pure Go backend instead (SHARDFEED_BLAS=go); " +
		"OpenBLAS requires a Linux or macOS build (amd64 or arm64) without the static and noopenblas tags")
}
