package pixels

import (
	"encoding/binary"
	"math"
)

// Norm contains the per-channel parameters of torchvision's Normalize.
type Norm struct{ Mean, Std [3]float32 }

// Of returns (value-mean)/std, using the mean and standard deviation of the given channel.
func (n *Norm) Of(value float32, channel int) float32 {
	return (value - n.Mean[channel]) / n.Std[channel]
}

// ToFloats writes m to dst as a channels×height×width array of float32, rounding as PyTorch does. It divides each
// value by 255, or multiplies it by 1/255 if multiply is set, and then applies each normalization in norms.
func ToFloats(dst []byte, m *Image, channels int, multiply bool, norms []Norm) {
	for c := range channels {
		storeFloats(dst[c*len(m.Pix):(c+1)*len(m.Pix)], m.Pix, c, multiply, norms)
	}
}

// normalizeByte scales b to the range [0, 1], and applies each normalization in norms for the given channel. If
// multiply is true, it multiplies by 1/255 instead of dividing by 255, which can round differently.
func normalizeByte(b byte, channel int, multiply bool, norms []Norm) float32 {
	value := float32(b) / 255
	if multiply {
		value = float32(float32(b) * (1.0 / 255)) // the conversion prevents a fused multiply-add
	}
	for i := range norms {
		value = norms[i].Of(value, channel)
	}
	return value
}

// storeFloatsGeneric is the portable (non-SIMD) implementation of storeFloats.
func storeFloatsGeneric(dst, pix []byte, channel int, multiply bool, norms []Norm) {
	var table [256]uint32
	for b := range table {
		table[b] = math.Float32bits(normalizeByte(byte(b), channel, multiply, norms))
	}
	for i := 0; i < len(dst); i += 4 {
		binary.NativeEndian.PutUint32(dst[i:i+4], table[pix[i+channel]])
	}
}
