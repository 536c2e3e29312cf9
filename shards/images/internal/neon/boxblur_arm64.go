package neon

// BoxPass makes one pass of a box blur over a positive multiple of 16 bytes. Neighbors lie step
// bytes apart, and src has radius+1 of them on each side of dst. Those within the radius have the
// weight inner, and the next two have outer. Weights are fractions of 1<<24. The radius is at most 128.
//
//go:noescape
func BoxPass(dst, src []byte, step, radius int, inner, outer uint32)
