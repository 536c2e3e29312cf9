package neon

// SumGray returns the sum of the gray values of whole blocks of pixels.
//
//go:noescape
func SumGray(pix []byte) uint64

// BlendGray blends whole blocks of pixels with their gray values. A value v becomes
// gray + factor*(v-gray), with a fused multiply-add.
//
//go:noescape
func BlendGray(pix []byte, factor float32)

// BlendSmooth is like BlendGray, but it blends with the mean of 3×3 pixels, in which the center
// counts 5 times. dst has whole blocks. src has a line of stride bytes and a pixel more on each side.
//
//go:noescape
func BlendSmooth(dst, src []byte, stride int, factor float32)

// MapLevels replaces each color value of whole blocks of pixels by its entry in the table of its
// channel.
//
//go:noescape
func MapLevels(pix []byte, red, green, blue *[256]byte)
