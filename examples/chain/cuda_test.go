//go:build cuda

package main

import (
	"os"
	"testing"

	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// With the tag, the same tests need three GPUs. Under internal/cudasim/run, they ask for them.
func init() {
	os.Setenv("SIM_DEVICES", "3")
	deviceOf = func(t *testing.T, rank int) string {
		info, err := cuda.Describe(rank)
		if err != nil {
			t.Fatal(err)
		}
		return info.Name
	}
}
