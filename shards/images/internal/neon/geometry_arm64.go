package neon

// SwapReversed swaps two runs of whole blocks, and reverses the order of the pixels in each.
//
//go:noescape
func SwapReversed(left, right []byte)

// Bicubic sets one or more pixels of a line to the colors along a path through the image pix, or to
// fill outside it. Pixel i shows the point (p[0]*t + p[1] + p[2], p[3]*t + p[4] + p[5]), with
// t = i + 0.5. It fuses products with sums as Pillow does on arm64.
//
//go:noescape
func Bicubic(line, pix []byte, width, height int32, p *[6]float64, fill uint32)
