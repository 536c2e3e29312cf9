package nvidia

import (
	"cmp"
	"errors"
	"fmt"
	"os"
)

// The environment variables that select a library file, or disable the library with the value "none".
const (
	cuBLASVariable = "SHARDFEED_CUBLAS"
	cuDNNVariable  = "SHARDFEED_CUDNN"
)

// LoadCuBLAS and LoadCuDNN wrap these errors if there is no library to try.
var (
	ErrDisabled     = errors.New("the library is disabled")
	ErrNotInstalled = errors.New("the library is not installed")
)

// LoadCuBLAS calls initialize with each installed cuBLAS library that exports the functions, until a call succeeds.
// If none does, it returns the failure of the most preferred library, or an error that wraps [ErrDisabled] or
// [ErrNotInstalled]. initialize must clean up before it returns an error.
func LoadCuBLAS(functions []string, initialize func(*Library) error) error {
	return loadFirst(cuBLASVariable, CuBLAS, functions, initialize)
}

// LoadCuDNN is like [LoadCuBLAS], but loads cuDNN.
func LoadCuDNN(functions []string, initialize func(*Library) error) error {
	return loadFirst(cuDNNVariable, CuDNN, functions, initialize)
}

func loadFirst(envVar string, candidates func() []string, functions []string, initialize func(*Library) error) error {
	override := os.Getenv(envVar)
	if override == "none" {
		return fmt.Errorf("%w by %s=none", ErrDisabled, envVar)
	}
	var firstErr error
	paths := candidates()
	for _, path := range paths {
		library, err := Open(path, functions...)
		if err != nil {
			if override != "" || !IsNotInstalled(path, err) {
				firstErr = cmp.Or(firstErr, err)
			}
			continue
		}
		if err = initialize(library); err == nil {
			return nil
		}
		firstErr = cmp.Or(firstErr, fmt.Errorf("failed to initialize library %s: %w", path, err))
	}
	return cmp.Or(firstErr, fmt.Errorf("%s: %w", paths[0], ErrNotInstalled))
}
