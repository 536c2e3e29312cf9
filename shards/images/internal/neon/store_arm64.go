package neon

// PickChannel copies one channel of whole blocks of pixels. dst has a byte for each.
//
//go:noescape
func PickChannel(dst, pix []byte, channel int)

// DropAlpha copies the first three channels of whole blocks of pixels. dst has 3 bytes for each.
//
//go:noescape
func DropAlpha(dst, pix []byte)

// Opaque copies whole blocks of pixels, with 255 as the fourth byte of each.
//
//go:noescape
func Opaque(dst, pix []byte)

// SpreadGray fills whole blocks of pixels. Each repeats one byte of gray.
//
//go:noescape
func SpreadGray(pix, gray []byte)

// StoreFloats stores a float32 for one channel of whole blocks of pixels. A byte b becomes
// (b*high + b*low - mean) / std. The product with low isn't rounded before the sum.
//
//go:noescape
func StoreFloats(dst, pix []byte, channel int, high, low, mean, std float32)

// ComputePlane stores the bits of a float32 for the first channel of a positive multiple of 2*Block
// pixels. For each byte b, it computes these steps. FMA is a fused multiply-add, which rounds once.
//
//	x = b / 256
//	y = FMA(x, extra, x) - mean
//	result = FMA(y, high, y*low)
//
//go:noescape
func ComputePlane(dst []int32, pix []byte, extra, mean, high, low float32)

// Normalize stores values[i]*factor[i%24] + addend[i%24] for a positive multiple of 8 values. The
// product is rounded before the sum. The results are float32, unless float16 or bfloat16 is set.
//
//go:noescape
func Normalize(dst, values []byte, factor, addend *[24]float32, float16, bfloat16 bool)
