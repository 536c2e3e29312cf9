package local_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// This example sums a vector across three ranks with AllReduce.
func ExampleSpawn() {
	err := local.Spawn(context.Background(), 3, func(ctx context.Context, g *local.Group) error {
		v, err := g.Alloc(2)
		if err != nil {
			return err
		}
		v.Host[0], v.Host[1] = float32(g.Rank()), 1
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		// To overlap the all-reduce with computation, call wait in a goroutine.
		if err := wait(); err != nil {
			return err
		}
		if g.Rank() == 0 {
			fmt.Println(v.Host)
		}
		return nil
	}).Wait()
	fmt.Println(err)
	// Output:
	// [3 3]
	// <nil>
}

// In this example, each rank is a process started by shardfeed launch or torchrun. A rank that encounters an error
// calls Fail to report it to the other ranks.
func ExampleJoin() {
	work := func(ctx context.Context, g *local.Group) error {
		all, err := g.AllGather(ctx, []byte("hello"))
		fmt.Printf("%s\n", all)
		return err
	}
	w, err := rendezvous.FromEnv()
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	ctx := context.Background()
	g, err := local.Config{Timeout: time.Minute}.Join(ctx, w)
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	if err := work(ctx, g); err != nil {
		g.Fail(err)
		fmt.Println(err)
	}
	g.Close()
	// Output: [hello]
}
