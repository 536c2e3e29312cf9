package fastpng

import "golang.org/x/sys/cpu"

// unfilter reverses the PNG filter of the non-empty row src, and writes the result to dst. above is the previous
// unfiltered row, and step is the number of bytes per pixel. All three slices must have rowPadding bytes of spare
// capacity.
func unfilter(dst, src, above []byte, filter byte, step int) {
	if !cpu.X86.HasAVX2 || filter == none {
		unfilterGeneric(dst, src, above, filter, step)
		return
	}
	n := len(dst)
	dst, src, above = dst[:n+rowPadding], src[:n+rowPadding], above[:n+rowPadding]
	switch filter {
	case sub:
		subAVX2(&dst[0], &src[0], n, step)
	case up:
		upAVX2(&dst[0], &src[0], &above[0], n)
	case average:
		averageAVX2(&dst[0], &src[0], &above[0], n, step)
	case paeth:
		paethAVX2(&dst[0], &src[0], &above[0], n, step)
	}
}

//go:noescape
func subAVX2(dst, src *byte, n, step int)

//go:noescape
func upAVX2(dst, src, above *byte, n int)

//go:noescape
func averageAVX2(dst, src, above *byte, n, step int)

//go:noescape
func paethAVX2(dst, src, above *byte, n, step int)
