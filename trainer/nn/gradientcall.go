package nn

import (
	"fmt"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
)

// gradientCall records the most recent call to a layer's Gradient method. Layers whose Backward method reuses results
// from Gradient check it to make sure that those results are not stale.
type gradientCall struct {
	isCurrent bool   // whether Gradient has been called since the last Forward
	checksum  uint32 // checksum of the dy passed to Gradient
}

// reset invalidates the recorded Gradient call, unless p only recomputes activations. A layer must call it from
// Forward.
func (c *gradientCall) reset(p *Pass) {
	if !p.isRecomputing {
		c.isCurrent = false
	}
}

// record notes that Gradient was called with dy. A layer must call it from Gradient.
func (c *gradientCall) record(dy Matrix) { *c = gradientCall{true, checksumOf(dy)} }

// check returns an error unless Gradient has been called with the same dy since the last Forward. If dy is empty, any
// Gradient call is accepted.
func (c *gradientCall) check(layer string, dy Matrix) error {
	isSameArgument := len(dy.Data) == 0 || checksumOf(dy) == c.checksum
	if c.isCurrent && isSameArgument {
		return nil
	}
	return fmt.Errorf("layer %s: Backward requires a call of Gradient with the same dy after the last Forward; "+
		"to backpropagate through a net without training it, as in a GAN, append a frozen copy of it to the model", layer)
}

func checksumOf(m Matrix) uint32 { return crc32.ChecksumIEEE(batch.Values("", m.Data).Data) }
