package nn

import (
	"fmt"
	"hash/crc32"

	"github.com/shardfeed/shardfeed/batch"
)

// gradientCall records a layer's last call of Gradient. A layer whose Backward continues the work of that call
// uses it to avoid returning a stale gradient.
type gradientCall struct {
	sinceForward bool   // Gradient was called after the last Forward
	checksum     uint32 // checksum of its argument dy
}

// reset must be called by Forward.
func (c *gradientCall) reset(p *Pass) {
	if !p.recomputing {
		c.sinceForward = false
	}
}

// record must be called by Gradient.
func (c *gradientCall) record(dy Matrix) { *c = gradientCall{true, checksumOf(dy)} }

// check returns an error unless Gradient has received dy since the last Forward.
// An empty dy is not compared.
func (c *gradientCall) check(layer string, dy Matrix) error {
	isSameArgument := len(dy.Data) == 0 || checksumOf(dy) == c.checksum
	if c.sinceForward && isSameArgument {
		return nil
	}
	return fmt.Errorf("layer %s: Backward requires a call of Gradient with the same dy after the last Forward; "+
		"to backpropagate through a net without training it, as in a GAN, append a frozen copy of it to the model", layer)
}

func checksumOf(m Matrix) uint32 { return crc32.ChecksumIEEE(batch.Values("", m.Data).Data) }
