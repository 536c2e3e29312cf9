//go:build cuda

package device

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// gpuOf returns the UUID of a local rank's GPU.
func gpuOf(localRank int) (string, error) {
	info, err := gpu.Choose(localRank)
	return info.UUID, err
}

func countGPUs() (int, error) { return cuda.Count() }

func checkNCCL() error {
	_, err := nccl.Version()
	return err
}

// joinGPUs makes this process a rank on its GPU.
func joinGPUs(ctx context.Context, c Config, world rendezvous.World) (Backend, error) {
	mine, err := gpu.Choose(world.LocalRank)
	if err != nil {
		return Backend{}, err
	}
	e, err := gpu.Open(mine.Ordinal)
	if err != nil {
		return Backend{}, err
	}
	g, err := nccl.Config{Timeout: c.Timeout, BFloat16: c.GradDtype == "bfloat16"}.Join(ctx, world, e)
	if err != nil {
		return Backend{}, errors.Join(err, e.Close())
	}
	return Backend{
		Name: e.Device.Info().Name, BLAS: e.BLAS, Device: e.Device, Group: g, Close: e.Close, overflows: g.Overflows,
		NewModel: func(net []nn.Layer) Classifier { return &gpu.Classifier{Net: net} },
	}, nil
}

// OutOfMemory reports whether err says that a GPU has too little memory.
func OutOfMemory(err error) bool { return errors.Is(err, cuda.OutOfMemory) }
