// Package kernels has the trainer's functions that run on a GPU: their source,
// kernels.cu, and what the compiler made of it, kernels.ptx. cuBLAS multiplies
// matrices if it is installed.
package kernels

import (
	_ "embed"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

//go:embed kernels.ptx
var ptx []byte

// Capability is the lowest compute capability that runs the kernels: 70 is 7.0.
const Capability = 70

var (
	entry     = lazy.Regexp(`\.entry (\w+)\(([^)]*)\)`)
	parameter = lazy.Regexp(`\.param \.(\w+)`)
)

// signatures returns the types of each kernel's parameters, as PTX names them:
// u64, u32, f32 or f64.
func signatures() map[string][]string {
	found := map[string][]string{}
	for _, e := range entry().FindAllSubmatch(ptx, -1) {
		types := []string{}
		for _, p := range parameter().FindAllSubmatch(e[2], -1) {
			types = append(types, string(p[1]))
		}
		found[string(e[1])] = types
	}
	return found
}
