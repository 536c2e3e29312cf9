//go:build !cuda

package backend

import (
	"context"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// joinDefault joins the ranks on CPUs.
func (c Config) joinDefault(ctx context.Context, world rendezvous.World) (*Backend, error) {
	return c.joinCPUs(ctx, world)
}
