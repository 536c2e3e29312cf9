//go:build cuda

package main

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/pinned/cuda/inventory"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const gpuBuild = true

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
func joinGPUs(ctx context.Context, o *trainOptions, world rendezvous.World) (backend, error) {
	mine, err := gpu.Choose(world.LocalRank)
	if err != nil {
		return backend{}, err
	}
	e, err := gpu.Open(mine.Ordinal)
	if err != nil {
		return backend{}, err
	}
	g, err := nccl.Config{Timeout: o.timeout, BFloat16: o.gradDtype == "bfloat16"}.Join(ctx, world, e)
	if err != nil {
		return backend{}, errors.Join(err, e.Close())
	}
	return backend{
		name: e.Device.Info().Name, blas: e.BLAS, device: e.Device, group: g, close: e.Close, overflows: g.Overflows,
		model: func(net []nn.Layer) classifier { return &gpu.Classifier{Net: net} },
	}, nil
}

// outOfMemory returns whether a GPU had too little memory.
func outOfMemory(err error) bool { return errors.Is(err, cuda.OutOfMemory) }

func inventoryLines() (lines []string, err error) {
	inv, err := inventory.Probe()
	for _, g := range inv.GPUs {
		lines = append(lines, g.String())
	}
	return lines, err
}
