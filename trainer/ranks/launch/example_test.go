//go:build unix

package launch_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// This example launches two ranks, one of which fails, and prints the failed rank's exit status.
func Example() {
	err := launch.Run(context.Background(), launch.Config{Nproc: 2, Args: []string{"sh", "-c", "exit $RANK"}})
	if failed, ok := errors.AsType[*launch.Error](err); ok {
		fmt.Printf("rank %d: exit status %d\n", failed.Failures[0].Rank, failed.Failures[0].Exit)
	}
	// Output: rank 1: exit status 1
}
