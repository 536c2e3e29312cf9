package cuda

import (
	"fmt"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Error describes a failed driver call. If asynchronous GPU work fails, the error is returned
// by whichever driver call comes next.
type Error = driver.Error

// Code is an error code of the driver, a CUresult. An Error wraps it, for
// errors.Is.
type Code = driver.Code

// Codes that a program may want to handle.
const (
	OutOfMemory = driver.OutOfMemory
	NoDevice    = driver.NoDevice
	NoLibrary   = driver.NoLibrary // libcuda.so.1 is missing
)

// minDriverVersion is CUDA 11.8, encoded as 1000·major + 10·minor. A driver must support that
// version to load kernels in the format PTX 7.8.
const minDriverVersion = 11080

// Count returns the number of GPUs that this process can use, as
// CUDA_VISIBLE_DEVICES allows. If there is none, the error says why.
func Count() (int, error) {
	if err := driver.Ready(); err != nil {
		return 0, err
	}
	n, err := cu.NumDevices()
	if err == nil && n == 0 {
		return 0, driver.NoDeviceError()
	}
	return n, driver.Failed("cuDeviceGetCount", err) // Failed returns nil if err is nil
}

// Info describes a GPU.
type Info struct {
	Ordinal      int    // device index in this process, starting at 0
	Name         string // for example, "NVIDIA H200"
	UUID         string // GPU-6f1c…, the same in every process; each MIG instance (GPU partition) has its own
	Memory       int    // bytes
	Major, Minor int    // compute capability
	Driver       int    // the version of CUDA that the driver supports, 12040 for 12.4
	PCI          string // 0000:3b:00.0; the MIG instances of a GPU share it
}

// Describe returns the Info of a GPU without opening it, so it uses none of the
// GPU's memory. It fails for the same reasons as [Open].
func Describe(ordinal int) (Info, error) {
	n, err := Count()
	if err != nil {
		return Info{}, err
	}
	if ordinal < 0 || ordinal >= n {
		envNote := driver.Visible() // mentions CUDA_VISIBLE_DEVICES, if that is set
		return Info{}, fmt.Errorf("cuda: invalid GPU index %d: the number of visible GPUs is %d%s", ordinal, n, envNote)
	}
	if v := cu.Version(); v < minDriverVersion {
		return Info{}, fmt.Errorf("cuda: the driver is too old: it supports CUDA %s, but CUDA %s is required; "+
			"install driver 520 or newer", formatVersion(v), formatVersion(minDriverVersion))
	}
	info, err := queryInfo(ordinal)
	if err != nil {
		return Info{}, fmt.Errorf("cuda: failed to query the properties of GPU %d: %w", ordinal, err)
	}
	return info, nil
}

// queryInfo queries the driver for the properties of a GPU.
func queryInfo(ordinal int) (Info, error) {
	i := Info{Ordinal: ordinal, Driver: cu.Version()}
	gpu, err := cu.GetDevice(ordinal)
	if err != nil {
		return i, driver.Failed("cuDeviceGet", err)
	}
	name, err := gpu.Name()
	if err != nil {
		return i, driver.Failed("cuDeviceGetName", err)
	}
	id, err := driver.UUID(int(gpu))
	if err != nil {
		return i, err
	}
	if i.PCI, err = driver.PCI(int(gpu)); err != nil {
		return i, err
	}
	memory, err := gpu.TotalMem()
	if err != nil {
		return i, driver.Failed("cuDeviceTotalMem", err)
	}
	i.Name = name
	i.UUID = "GPU-" + id
	i.Memory = int(memory)
	i.Major, i.Minor, err = gpu.ComputeCapability()
	return i, driver.Failed("cuDeviceGetAttribute", err)
}

// formatVersion formats a CUDA version number: 12040 becomes "12.4".
func formatVersion(v int) string { return fmt.Sprintf("%d.%d", v/1000, v%1000/10) }
