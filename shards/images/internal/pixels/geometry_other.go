//go:build !amd64 && !arm64

package pixels

func reverse(line []byte) { reverseSlowly(line) }

func sample(line []byte, src *Image, w walk, fill Color) { sampleSlowly(line, src, w, fill) }

func interpolate(line []byte, src *Image, p *path, f Filter, fill Color) {
	interpolateSlowly(line, src, p, f, fill)
}
