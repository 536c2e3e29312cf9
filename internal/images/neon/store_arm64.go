package neon

// PickChannel copies the given channel of each pixel in pix to dst, one byte per pixel. The pixel count must be a
// positive multiple of BlockPixels.
//
//go:noescape
func PickChannel(dst, pix []byte, channel int)

// DropAlpha converts the RGBA pixels in pix to 3-byte RGB pixels in dst. The pixel count must be a positive multiple
// of BlockPixels.
//
//go:noescape
func DropAlpha(dst, pix []byte)

// Opaque copies the pixels in pix to dst, setting their alpha to 255. The pixel count must be a positive multiple of
// BlockPixels.
//
//go:noescape
func Opaque(dst, pix []byte)

// SpreadGray expands each byte of gray to a pixel in pix with that value in every channel. The pixel count must be a
// positive multiple of BlockPixels.
//
//go:noescape
func SpreadGray(pix, gray []byte)

// StoreFloats converts the given channel of each pixel in pix to a float32 in dst. A byte b becomes (b*high + b*low -
// mean) / std, where b*low is added with a fused multiply-add. The pixel count must be a positive multiple of
// BlockPixels.
//
//go:noescape
func StoreFloats(dst, pix []byte, channel int, high, low, mean, std float32)

// ComputePlane converts the first channel of each pixel in pix to a normalized float32, and stores its bit pattern in
// dst. The pixel count must be a positive multiple of 2*BlockPixels. Each byte b is converted as follows, where FMA
// is a fused multiply-add:
//
//	x = b / 256
//	y = FMA(x, extra, x) - mean
//	result = FMA(y, high, y*low)
//
//go:noescape
func ComputePlane(dst []int32, pix []byte, extra, mean, high, low float32)

// Normalize sets element i of dst to values[i]*factor[i%24] + addend[i%24], without using a fused multiply-add. The
// elements are float32, unless float16 or bfloat16 is set. len(values) must be a positive multiple of 8.
//
//go:noescape
func Normalize(dst, values []byte, factor, addend *[24]float32, float16, bfloat16 bool)
