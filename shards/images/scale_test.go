package images

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// Vector instructions give the same bytes as plain Go.
func TestScaleSlowly(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	random := func(n int) []byte {
		line := make([]byte, 4*n)
		for i := range line {
			line[i] = byte(min(max(r.IntN(400)-70, 0), 255)) // often black or white
		}
		return line
	}
	for i := range 900 {
		from, to := 1+r.IntN(300), 1+r.IntN(60)
		var a axis
		kind := []Interpolation{Bilinear, Bicubic}[r.IntN(2)]
		if i%3 == 0 {
			a.set(filter{kind: kind, margin: r.Float64(), size: float64(from) - r.Float64()/2, scaled: to, count: to}, r.IntN(2) == 0)
		} else {
			k := kernel{filter: pixels.Bilinear + pixels.Filter(r.IntN(5)), size: from, scaled: to, count: to}
			k.cover(0, float64(from))
			a.setExact(&k, r.IntN(2) == 0, i%3 == 1)
		}
		a.prepareAcross()
		line := random(from + 1 + a.n)
		got, want := make([]byte, 4*(to+3)), make([]byte, 4*(to+3))
		scaleLine(got, line, &a)
		scaleLineSlowly(want, line, &a)
		if !bytes.Equal(got, want) {
			t.Fatalf("a line of %d pixels becomes %v, want %v", from, got, want)
		}
		width := 8 * (1 + r.IntN(5))
		lines := random(width * (from + 1 + a.n))
		got, want = make([]byte, 4*width), make([]byte, 4*width)
		a.prepareDown()
		for y, first := range a.first[:to] {
			lines, weights := lines[4*width*int(first):][:4*width*a.used(y)], a.weights[y*a.n:][:a.n]
			sumLines(got, lines, &a, y)
			sumLinesSlowly(want, lines, &a, y)
			if !bytes.Equal(got, want) {
				t.Fatalf("%d lines with the weights %v become %v, want %v", from, weights, got, want)
			}
		}
	}
}
