//go:build !((linux || darwin) && (amd64 || arm64)) || static || noopenblas

package gemm

import "errors"

func openBLAS() (*Engine, error) {
	return nil, errors.New("only a program for Linux or macOS can load openblas, built without the tag static or noopenblas: use vek or go")
}
