package images

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/images/internal/neon"
)

// normalize converts values to a wider type.
func normalize(dst, values []byte, n *norm, t batch.Type) {
	done := 0
	if len(values) >= 8 && isFloat(t) && neon.Enabled() {
		done = len(values) &^ 7
		neon.Normalize(dst[:done*t.Size()], values[:done], &n.factor, &n.addend, t == batch.Float16, t == batch.BFloat16)
	}
	normalizeSlowly(dst, values, n, t, done)
}
