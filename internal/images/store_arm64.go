package images

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/neon"
	"github.com/shardfeed/shardfeed/internal/value"
)

// normalize scales and offsets 8-bit values by the coefficients in n, and writes them to dst as elements of type t.
func normalize(dst, values []byte, n *norm, t batch.Type) {
	done := 0
	if len(values) >= 8 && value.IsFloat(t) && neon.Enabled() {
		done = len(values) &^ 7
		neon.Normalize(dst[:done*t.Size()], values[:done], &n.factor, &n.addend, t == batch.Float16, t == batch.BFloat16)
	}
	normalizeGeneric(dst, values, n, t, done)
}
