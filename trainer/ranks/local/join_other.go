//go:build !linux

package local

import (
	"context"
	"fmt"
	"runtime"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func (Config) joinProcesses(_ context.Context, w rendezvous.World) (*Group, error) {
	return nil, fmt.Errorf("local: running %d ranks as separate processes requires Linux and is not supported on %s; "+
		"use Spawn to run them in one process", w.Size, runtime.GOOS)
}
