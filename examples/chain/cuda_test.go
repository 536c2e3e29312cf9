//go:build cuda

package main

import (
	"testing"

	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// With the tag, the same tests run on GPUs:
//
//	SIM_DEVICES=3 internal/cudasim/run go test -tags cuda ./examples/chain
func init() {
	deviceOf = func(t *testing.T, rank int) string {
		if n, err := cuda.Count(); err == nil && rank >= n {
			t.Skipf("it needs %d GPUs", rank+1)
		}
		info, err := cuda.Describe(rank)
		if err != nil {
			t.Fatal(err)
		}
		return info.Name
	}
}
