// Package kernels loads and launches the trainer's CUDA kernels. Their source is in src, and the compiled PTX is
// embedded from float32.ptx and bfloat16.ptx. Matrix multiplication uses cuBLAS if it is installed.
package kernels

import (
	_ "embed"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

//go:embed float32.ptx
var float32PTX []byte

//go:embed bfloat16.ptx
var bfloat16PTX []byte

// The minimum compute capabilities that the kernels require, encoded as 10*major + minor.
const (
	Capability         = 70
	BFloat16Capability = 80
)

var (
	entryPattern = lazy.Regexp(`\.entry (\w+)\(([^)]*)\)`)
	paramPattern = lazy.Regexp(`\.param \.(\w+)`)
)

// parseSignatures returns a map from the name of each kernel in ptx to its parameter types (u64, u32, f32 or f64).
func parseSignatures(ptx []byte) map[string][]string {
	found := map[string][]string{}
	for _, e := range entryPattern().FindAllSubmatch(ptx, -1) {
		types := []string{}
		for _, p := range paramPattern().FindAllSubmatch(e[2], -1) {
			types = append(types, string(p[1]))
		}
		found[string(e[1])] = types
	}
	return found
}
