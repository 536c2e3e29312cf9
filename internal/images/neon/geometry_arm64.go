package neon

// SwapReversed swaps the contents of left and right, and reverses the pixel order of each. Their pixel count must be
// a positive multiple of BlockPixels.
//
//go:noescape
func SwapReversed(left, right []byte)

// Bicubic computes one non-empty output line of an affine transform of the image pix, with bicubic interpolation.
// Pixel i is sampled at (p[0]*t + p[1] + p[2], p[3]*t + p[4] + p[5]), where t = i + 0.5, or is set to fill if that
// point is outside the image. It uses the same fused multiply-adds as Pillow on arm64.
//
//go:noescape
func Bicubic(line, pix []byte, width, height int32, p *[6]float64, fill uint32)
