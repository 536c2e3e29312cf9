//go:build !amd64

package fastpng

func unfilter(dst, src, above []byte, filter byte, step int) {
	unfilterSlowly(dst, src, above, filter, step)
}
