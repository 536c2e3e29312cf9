package probe

import (
	"errors"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/platform/inventory"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
)

// Inventory returns NVML's description of each GPU. It returns nil unless the program was built with the cuda tag.
func Inventory() (lines []string, err error) {
	if !backend.DefaultGPU {
		return nil, nil
	}
	found, err := inventory.Probe()
	for _, g := range found.GPUs {
		lines = append(lines, g.String())
	}
	return lines, err
}

// inspectDriver queries the CUDA driver for its version and the available GPUs, without opening any of them.
func inspectDriver() (f Result, err error) {
	if _, err := nvidia.Driver(); err != nil {
		return f, err
	}
	n, err := cuda.Count()
	if errors.Is(err, cuda.NoDevice) {
		return Result{Version: "installed"}, nil
	}
	if err != nil {
		return f, err
	}
	for ordinal := range n {
		info, err := cuda.Describe(ordinal)
		if err != nil {
			return f, err
		}
		f.Version = fmt.Sprintf("CUDA %d.%d", info.Driver/1000, info.Driver%1000/10)
		f.Devices = append(f.Devices, info.Name)
	}
	f.Ranks, err = gpu.Count()
	return f, err
}

// runTestKernel checks that all GPUs are recent enough, and runs a test kernel on the first one. It returns the name
// of the matrix multiplication implementation used on that GPU.
func runTestKernel() (blas string, err error) {
	n, err := cuda.Count()
	for rank := 0; rank < n && err == nil; rank++ {
		_, err = gpu.Choose(rank)
	}
	if err != nil {
		return "", err
	}
	engine, err := gpu.Open(0)
	if err != nil {
		return "", err
	}
	defer cli.CaptureClose(&err, engine.Close)
	values, err := engine.Alloc(3)
	if err == nil {
		err = values.Write([]float32{0, float32(math.NaN()), 0})
	}
	if err != nil {
		return "", err
	}
	waitForResult, err := values.CheckFinite()
	if err != nil {
		return "", err
	}
	last, err := waitForResult()
	if err == nil && last != 1 {
		err = errors.New("the GPU test kernel returned an incorrect result")
	}
	return engine.BLAS, err
}

// libraryVersion returns the version of the first of paths that can be loaded. getProperty names the function with
// which cuBLAS or cuDNN reports its version. It does not require a GPU.
func libraryVersion(paths []string, getProperty string) (string, error) {
	var loadErr error
	for _, path := range paths {
		library, err := nvidia.Open(path, getProperty)
		if err != nil {
			if loadErr == nil || !nvidia.IsNotInstalled(path, err) {
				loadErr = err
			}
			continue
		}
		var property func(kind int32, value *int32) int32
		library.Bind(&property, getProperty)
		var major, minor int32
		property(0, &major)
		property(1, &minor)
		return fmt.Sprintf("%d.%d", major, minor), nil
	}
	return "", loadErr
}
