package images

import (
	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/batch"
)

// normalize converts values to a wider type.
func normalize(dst, values []byte, n *norm, t batch.Type) {
	done := 0
	if len(values) >= 8 && isFloat(t) && cpu.X86.HasAVX2 { // these processors also have F16C
		done = len(values) &^ 7
		normalizeAVX2(dst[:done*t.Size()], values[:done], n, t == batch.Float16, t == batch.BFloat16)
	}
	normalizeSlowly(dst, values, n, t, done)
}

//go:noescape
func normalizeAVX2(dst, values []byte, n *norm, float16, bfloat16 bool)
