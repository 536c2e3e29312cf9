//go:build !amd64

package normal

func boxMuller(dst []float32, words []uint32) { boxMullerGeneric(dst, words) }
