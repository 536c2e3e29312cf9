package pixels

import (
	"encoding/binary"
	"math"
)

// Norm is torchvision's Normalize.
type Norm struct{ Mean, Std [3]float32 }

// Of returns the normalized value of a channel.
func (n *Norm) Of(value float32, channel int) float32 {
	return (value - n.Mean[channel]) / n.Std[channel]
}

// ToFloats stores an image as channels×height×width float32, with PyTorch's rounding. It divides
// each value by 255, or multiplies it by 1/255 if multiply is set. Then it applies the norms.
func ToFloats(dst []byte, m *Image, channels int, multiply bool, norms []Norm) {
	for c := range channels {
		storeFloats(dst[c*len(m.Pix):(c+1)*len(m.Pix)], m.Pix, c, multiply, norms)
	}
}

// floatOf returns the value that ToFloats stores for a byte.
func floatOf(b byte, channel int, multiply bool, norms []Norm) float32 {
	value := float32(b) / 255
	if multiply {
		value = float32(float32(b) * (1.0 / 255)) // the conversion forbids a fused operation
	}
	for i := range norms {
		value = norms[i].Of(value, channel)
	}
	return value
}

// storeFloatsSlowly is storeFloats without vector instructions.
func storeFloatsSlowly(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	var table [256]uint32
	for b := range table {
		table[b] = math.Float32bits(floatOf(byte(b), channel, multiply, norms))
	}
	for i := 0; i < len(dst); i += 4 {
		binary.NativeEndian.PutUint32(dst[i:i+4], table[pix[i+channel]])
	}
}
