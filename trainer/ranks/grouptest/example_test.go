package grouptest_test

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/trainer/ranks/grouptest"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// This example runs one conformance case on three local ranks. To run all cases, call TestGroup with a function like
// run, which returns each rank's error.
func Example() {
	run := func(size int, c grouptest.Case) []error {
		errs := make([]error, size)
		local.Spawn(context.Background(), size, func(ctx context.Context, g *local.Group) error {
			errs[g.Rank()] = c.Rank(ctx, g)
			return errs[g.Rank()]
		}).Wait()
		return errs
	}
	for _, c := range grouptest.Cases() {
		if c.Name == "Broadcast" {
			fmt.Println(run(3, c))
		}
	}
	// Output: [<nil> <nil> <nil>]
}
