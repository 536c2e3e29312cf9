//go:build !cuda

package main

import (
	"context"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const gpuBuild = false

func gpuOf(int) (string, error) { return "", errNoTag }

func countGPUs() (int, error) { return 0, errNoTag }

func checkNCCL() error { return errNoTag }

func joinGPUs(context.Context, *trainOptions, rendezvous.World) (backend, error) {
	return backend{}, errNoTag
}

func outOfMemory(error) bool { return false }

func inventoryLines() ([]string, error) { return nil, errNoTag }
