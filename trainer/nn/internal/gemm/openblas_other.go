//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package gemm

import "errors"

func openBLAS() (*Engine, error) {
	return nil, errors.New("openblas requires a Linux or macOS build without the static and noopenblas tags; " +
		"select the vek or go backend instead")
}
