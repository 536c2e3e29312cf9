//go:build !amd64

package gemm

import "errors"

func vek() (*Engine, error) {
	return nil, errors.New("the vek backend requires an x86 processor with AVX2 and FMA; use go or openblas instead")
}
