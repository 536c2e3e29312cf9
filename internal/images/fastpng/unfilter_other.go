//go:build !amd64

package fastpng

func unfilter(dst, src, above []byte, filter byte, step int) {
	unfilterGeneric(dst, src, above, filter, step)
}
