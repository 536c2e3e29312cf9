//go:build !amd64

package gemm

import "errors"

func vek() (*Engine, error) {
	return nil, errors.New("the vek backend requires an x86 processor with AVX2 and FMA; select the go backend with SHARDFEED_BLAS or nn.SetBLAS")
}
