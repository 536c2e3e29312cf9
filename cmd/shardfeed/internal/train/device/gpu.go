package device

import (
	"errors"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
)

// gpuUUID returns the UUID of the GPU assigned to localRank.
func gpuUUID(localRank int) (string, error) {
	info, err := gpu.Choose(localRank)
	return info.UUID, err
}

func countGPUs() (int, error) { return cuda.Count() }

func checkNCCL() error {
	_, err := nccl.Version()
	return err
}

// IsOutOfMemory reports whether err is a GPU out-of-memory error.
func IsOutOfMemory(err error) bool { return errors.Is(err, cuda.OutOfMemory) }
