package sampler

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Rand returns a random number generator for one sample in one epoch, for
// example to crop, flip or mask it. The numbers depend only on the arguments,
// so they stay the same with a different number of ranks or workers, and after
// resuming. They are not cryptographically secure.
func Rand(seed uint64, epoch, sample int) *rand.Rand {
	pcg := ordering.NewGenerator("rand/1", seed, uint64(epoch), uint64(sample))
	return rand.New(&pcg)
}

// hashValues returns a 64-bit hash of value(0) through value(n-1).
func hashValues(n int, value func(i int) uint64) uint64 {
	h, buf := sha256.New(), make([]byte, 0, 1<<12)
	for i := range n {
		if buf = binary.BigEndian.AppendUint64(buf, value(i)); len(buf) == cap(buf) {
			h.Write(buf)
			buf = buf[:0]
		}
	}
	h.Write(buf)
	return binary.BigEndian.Uint64(h.Sum(nil))
}
