package neon

// Widen converts a positive multiple of 16 bytes to floats.
//
//go:noescape
func Widen(dst []float32, src []byte)

// AddTap adds weight*(before[i]+after[i]) to dst[i], for a positive multiple of 16 values. It rounds
// after each operation.
//
//go:noescape
func AddTap(dst, before, after []float32, weight float32)

// Narrow sets whole blocks of pixels from three floats each. They must round to bytes. Ties round
// to even.
//
//go:noescape
func Narrow(pix []byte, src []float32)
