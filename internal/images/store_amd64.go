package images

import (
	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// normalize scales and offsets 8-bit values by the coefficients in n, and writes them to dst as elements of type t.
func normalize(dst, values []byte, n *norm, t batch.Type) {
	done := 0
	if len(values) >= 8 && value.IsFloat(t) && cpu.X86.HasAVX2 { // CPUs with AVX2 also support F16C
		done = len(values) &^ 7
		normalizeAVX2(dst[:done*t.Size()], values[:done], n, t == batch.Float16, t == batch.BFloat16)
	}
	normalizeGeneric(dst, values, n, t, done)
}

//go:noescape
func normalizeAVX2(dst, values []byte, n *norm, float16, bfloat16 bool)
