package cuda

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/shardfeed/shardfeed/pinned/cuda/internal/cu"
	"github.com/shardfeed/shardfeed/pinned/cuda/internal/driver"
)

// Module is a set of kernels, compiled for the GPU.
type Module struct{ m cu.Module }

// Kernel is a function that runs on the GPU.
type Kernel struct {
	name string
	f    cu.Function
}

// Dim is the size of a block in threads, or of a grid in blocks. A Y or Z of 0
// is treated as 1. A grid has at most 65,535 blocks in Y and in Z.
type Dim struct{ X, Y, Z int }

// Load compiles PTX (GPU assembly) into a Module, which the caller must unload.
// It fails if the driver is too old for the version of the PTX.
func (t *Thread) Load(ptx []byte) (*Module, error) {
	m, err := cu.LoadData(string(ptx))
	if err != nil {
		err = driver.Failed("cuModuleLoadData", err)
		if errors.Is(err, driver.NewerPTX) {
			err = fmt.Errorf("cuda: the driver (CUDA %s) is too old for these kernels: %w; update the NVIDIA driver",
				formatVersion(t.d.info.Driver), err)
		}
		return nil, err
	}
	mod := &Module{m}
	t.d.allocations.modules[mod] = true
	return mod, nil
}

// Unload unloads the CUDA module m. All its kernels must have finished running.
func (t *Thread) Unload(m *Module) error {
	if !t.d.allocations.modules[m] {
		return errors.New("cuda: cannot unload a module that is not loaded")
	}
	err := driver.Failed("cuModuleUnload", m.m.Unload())
	if err == nil {
		delete(t.d.allocations.modules, m)
	}
	return err
}

// Kernel returns the kernel of that name, which is valid until Unload.
func (t *Thread) Kernel(m *Module, name string) (*Kernel, error) {
	f, err := m.m.Function(name)
	if err != nil {
		return nil, driver.Failed("cuModuleGetFunction "+name, err)
	}
	return &Kernel{name, f}, nil
}

// Launch queues a kernel on s with the given grid and block dimensions. Each
// argument takes 8 bytes: pass an address as it is, an int32 v as
// uint64(uint32(v)), and a float32 v as uint64(math.Float32bits(v)).
func (t *Thread) Launch(s Stream, k *Kernel, grid, block Dim, args ...uint64) error {
	p := &t.d.params
	p.values = append(p.values[:0], args...)
	p.pointers = p.pointers[:0]
	for i := range p.values {
		p.pointers = append(p.pointers, unsafe.Pointer(&p.values[i]))
	}
	const sharedMemoryBytes = 0
	err := k.f.Launch(grid.X, max(grid.Y, 1), max(grid.Z, 1), block.X, max(block.Y, 1), max(block.Z, 1),
		sharedMemoryBytes, s.s, p.pointers)
	if err != nil {
		return driver.Failed("cuLaunchKernel "+k.name, err)
	}
	return nil
}

// launchParams is reusable storage for kernel arguments, which the driver expects as an array of pointers.
type launchParams struct {
	values   []uint64
	pointers []unsafe.Pointer
}
