//go:build !cuda

package device

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func gpuOf(int) (string, error) { return "", errNoTag }

func countGPUs() (int, error) { return 0, errNoTag }

func checkNCCL() error { return errNoTag }

func joinGPUs(context.Context, Config, rendezvous.World) (Backend, error) {
	return Backend{}, errNoTag
}

// OutOfMemory reports whether err says that a GPU has too little memory.
func OutOfMemory(error) bool { return false }

// errNoTag is the error of GPU functions in the default build.
var errNoTag = errors.New("this program was built without -tags cuda")
