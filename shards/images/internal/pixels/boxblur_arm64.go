package pixels

import "github.com/shardfeed/shardfeed/shards/images/internal/neon"

func hasVectors() bool { return neon.Enabled() }

// weigh is pass for a positive multiple of 32 bytes, after the margins are filled.
func (b box) weigh(dst, src []byte, step int) {
	neon.BoxPass(dst, src, step, b.radius, b.inner, b.outer)
}
