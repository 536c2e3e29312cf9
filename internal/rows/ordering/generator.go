package ordering

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
)

// NewGenerator returns a random number generator seeded with a SHA-256 hash of purpose and the values a, b and c.
// Hashing makes similar inputs produce unrelated sequences, whereas a sum such as seed+epoch would collide.
func NewGenerator(purpose string, a, b, c uint64) (pcg rand.PCG) {
	text := make([]byte, 0, 64)
	text = append(text, purpose...)
	for _, v := range [...]uint64{a, b, c} {
		text = binary.BigEndian.AppendUint64(text, v)
	}
	sum := sha256.Sum256(text)
	pcg.Seed(binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:]))
	return pcg
}

// SourceSeed derives an independent seed for the source with the given ID.
func SourceSeed(id, mixtureSeed uint64) uint64 {
	own := NewGenerator("mixture/1 part", id, mixtureSeed, 0)
	return own.Uint64()
}
