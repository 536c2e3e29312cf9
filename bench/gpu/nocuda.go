//go:build !cuda

package main

import (
	"fmt"
	"os"
)

func main() {
	fmt.Fprintln(os.Stderr, "gpu: this program was built without CUDA: build it with -tags cuda")
	os.Exit(1)
}
