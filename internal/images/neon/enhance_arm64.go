package neon

// SumGray returns the sum of the gray values of all pixels in pix. The pixel count must be a positive multiple of
// BlockPixels.
//
//go:noescape
func SumGray(pix []byte) uint64

// BlendGray blends each pixel with its gray value, in place. Each channel value v becomes gray + factor*(v-gray),
// computed with a fused multiply-add, plus bias. The pixel count must be a positive multiple of BlockPixels.
//
//go:noescape
func BlendGray(pix []byte, factor, bias float32)

// BlendSmooth is like BlendGray, but blends each pixel with the weighted mean of its 3×3 neighborhood, in which the
// center has weight 5. The pixel count of dst must be a positive multiple of BlockPixels. src must include a margin
// of one line (stride bytes) plus one pixel at each end.
//
//go:noescape
func BlendSmooth(dst, src []byte, stride int, factor, bias float32)

// MapLevels maps the color channels of each pixel through the red, green and blue lookup tables, in place. The pixel
// count must be a positive multiple of BlockPixels.
//
//go:noescape
func MapLevels(pix []byte, red, green, blue *[256]byte)
