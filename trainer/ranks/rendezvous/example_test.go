package rendezvous_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"

	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// In this example, rank 0 shares a value with all ranks through the store. If the program is started without a
// launcher, rank 0 is the only rank.
func Example() {
	ctx := context.Background()
	world, err := rendezvous.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	store, err := rendezvous.Join(ctx, world)
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()
	if world.Rank == 0 {
		if err := store.Set(ctx, "greeting", []byte("hello")); err != nil {
			store.Fail(err)
			log.Fatal(err)
		}
	}
	greeting, err := store.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err) // the error identifies the failed rank
	}
	fmt.Printf("rank %d of %d: %s\n", world.Rank, world.Size, greeting)
	// Output: rank 0 of 1: hello
}

func ExampleFromURL() {
	for _, url := range []string{
		"env://",
		"tcp://127.0.0.1:29500?rank=1&world_size=2",
		"file:///shared/run7?rank=1&world_size=2",
		"tcp://node0?rank=2&world_size=2",
	} {
		w, err := rendezvous.FromURL(url)
		if err != nil {
			fmt.Println(err)
			continue
		}
		fmt.Printf("rank %d of %d by %q\n", w.Rank, w.Size, w.Addr+filepath.ToSlash(w.File))
	}
	// Output:
	// rank 0 of 1 by ""
	// rank 1 of 2 by "127.0.0.1:29500"
	// rank 1 of 2 by "/shared/run7"
	// rendezvous: invalid URL "tcp://node0?rank=2&world_size=2": address "node0" has no port; RANK (2) must be less than WORLD_SIZE (2); use env://, tcp://host:port or file:///path (with ?rank=R&world_size=W if RANK and WORLD_SIZE are not set)
}

// Ranks that share a directory can find each other through a file in it. This example runs the ranks as goroutines.
func ExampleJoin_file() {
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "run7")
	var ranks sync.WaitGroup
	for rank := range 2 {
		ranks.Go(func() {
			store, err := rendezvous.Join(context.Background(), rendezvous.World{Rank: rank, Size: 2, File: file})
			if err != nil {
				log.Fatal(err)
			}
			if err := store.Close(); err != nil {
				log.Fatal(err)
			}
		})
	}
	ranks.Wait()
	_, err = os.Stat(file)
	fmt.Println("gone:", os.IsNotExist(err))
	// Output: gone: true
}
