package neon

// Widen converts each byte of src to a float32 in dst. The length must be a positive multiple of 16.
//
//go:noescape
func Widen(dst []float32, src []byte)

// AddTap adds weight*(before[i]+after[i]) to each dst[i], without using a fused multiply-add. The length must be a
// positive multiple of 16.
//
//go:noescape
func AddTap(dst, before, after []float32, weight float32)

// Narrow converts RGB float triples from src to 4-byte pixels in pix, rounding ties to even. The rounded values must
// fit in a byte, and the pixel count must be a positive multiple of BlockPixels.
//
//go:noescape
func Narrow(pix []byte, src []float32)
