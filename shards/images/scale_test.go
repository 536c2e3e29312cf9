package images

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// Vector instructions give the same bytes as plain Go.
func TestScaleSlowly(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	pixels := func(n int) []byte {
		line := make([]byte, 4*n)
		for i := range line {
			line[i] = byte(min(max(r.IntN(400)-70, 0), 255)) // often black or white
		}
		return line
	}
	for range 500 {
		from, to := 1+r.IntN(300), 1+r.IntN(60)
		var a axis
		kind := []Interpolation{Bilinear, Bicubic}[r.IntN(2)]
		a.set(filter{kind: kind, margin: r.Float64(), size: float64(from) - r.Float64()/2, scaled: to, count: to}, r.IntN(2) == 0)
		a.widen()
		line := pixels(from + 1 + a.n)
		got, want := make([]byte, 4*(to+3)), make([]byte, 4*(to+3))
		scaleLine(got, line, &a)
		scaleLineSlowly(want, line, &a)
		if !bytes.Equal(got, want) {
			t.Fatalf("a line of %d pixels becomes %v, want %v", from, got, want)
		}
		width := 8 * (1 + r.IntN(5))
		lines := pixels(width * (from + 1 + a.n))
		got, want = make([]byte, 4*width), make([]byte, 4*width)
		for y, first := range a.first[:to] {
			lines, weights := lines[4*width*int(first):], a.weights[y*a.n:][:a.n]
			sumLines(got, lines, weights)
			sumLinesSlowly(want, lines, weights)
			if !bytes.Equal(got, want) {
				t.Fatalf("%d lines with the weights %v become %v, want %v", from, weights, got, want)
			}
		}
	}
}
