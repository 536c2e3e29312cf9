//go:build !unix

package launch

import (
	"context"
	"errors"
)

// Init does nothing on this system.
func Init() {}

// Run returns an error, since this system has no process groups.
func Run(context.Context, Config) error {
	return errors.New("launch: this operating system does not support process groups; " +
		"start each rank manually with RANK, WORLD_SIZE, LOCAL_RANK, LOCAL_WORLD_SIZE, MASTER_ADDR and MASTER_PORT set")
}
