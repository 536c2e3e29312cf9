package neon

// BoxPass runs one pass of a box blur from src to dst. len(dst) must be a positive multiple of 16. Neighboring values
// are step bytes apart, and src must include a margin of radius+1 neighbors on each side.
//
// Values within radius, which is at most 128, are weighted by inner, and the next value on each side by outer. The
// weights have 24 fractional bits.
//
//go:noescape
func BoxPass(dst, src []byte, step, radius int, inner, outer uint32)
