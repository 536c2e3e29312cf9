package inventory_test

import (
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/pinned/cuda/inventory"
)

// List the GPUs of this machine. Build with -tags cuda.
func ExampleProbe() {
	machine, err := inventory.Probe()
	if err != nil {
		log.Fatal(err)
	}
	for _, gpu := range machine.GPUs {
		fmt.Printf("%s has %d MiB free\n", gpu.Name, gpu.Free>>20)
	}
}
