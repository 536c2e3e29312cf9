//go:build !amd64

package images

func grayPixels(dst, src []byte) { grayPixelsGeneric(dst, src) }
