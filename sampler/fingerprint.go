package sampler

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// Fingerprint returns a hash of what all ranks must agree on in the epoch: the sampling order and its samples,
// the seed, the handling of leftover samples (Tail) and the global batch size. Compare it between ranks to find
// a rank with different data or settings, or keep it in a test to notice that an order has changed.
//
// If the order is longer than 65,536, only that many samples, evenly spread,
// are hashed.
func (d Distributed) Fingerprint(epoch int) uint64 {
	d.mustBeValid()
	h := sha256.New()
	fmt.Fprintf(h, "%v %d %v %d %d\n", d.Order, d.Seed, d.Tail, d.Global, epoch)
	n := d.Order.Len()
	sampleAt := d.Order.Epoch(d.Seed, epoch)
	hashed := min(n, 1<<16)
	var sample [8]byte
	for i := range hashed {
		pos := ordering.MulDiv(i, n, hashed) // i*n/hashed, without overflow
		binary.BigEndian.PutUint64(sample[:], uint64(sampleAt(pos)))
		h.Write(sample[:])
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}
