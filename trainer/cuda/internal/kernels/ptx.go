// Package kernels loads and launches the trainer's CUDA kernels. Their source is in kernels.cu, and the compiled PTX
// is embedded from kernels.ptx. Matrix multiplication uses cuBLAS if it is installed.
package kernels

import (
	_ "embed"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

//go:embed kernels.ptx
var ptx []byte

// Capability is the minimum compute capability that the kernels require, encoded as 10*major + minor.
const Capability = 70

var (
	entryPattern = lazy.Regexp(`\.entry (\w+)\(([^)]*)\)`)
	paramPattern = lazy.Regexp(`\.param \.(\w+)`)
)

// parseSignatures parses the embedded PTX and returns a map from each kernel's name to its parameter types (u64, u32,
// f32 or f64).
func parseSignatures() map[string][]string {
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
