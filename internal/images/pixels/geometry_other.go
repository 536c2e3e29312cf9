//go:build !amd64 && !arm64

package pixels

func reverse(line []byte) { reverseGeneric(line) }

func sampleNearest(line []byte, src *Image, w walk, fill Color) {
	sampleNearestGeneric(line, src, w, fill)
}

func interpolate(line []byte, src *Image, p *path, f Filter, fill Color) {
	interpolateGeneric(line, src, p, f, fill)
}
