package simd

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// slowMaxima is the reference implementation of Pooling.Maxima.
func slowMaxima(p Pooling, x []float32) (y []float32, argmax []int32) {
	for plane := range slices.Chunk(x, p.Height*p.Width) {
		for window := range p.OutHeight * p.OutWidth {
			top, left := window/p.OutWidth*p.Stride-p.Padding, window%p.OutWidth*p.Stride-p.Padding
			best := -1
			for row := max(top, 0); row < min(top+p.Size, p.Height); row++ {
				for col := max(left, 0); col < min(left+p.Size, p.Width); col++ {
					at := row*p.Width + col
					if best < 0 || plane[at] > plane[best] || math.IsNaN(float64(plane[at])) {
						best = at
					}
				}
			}
			y, argmax = append(y, plane[best]), append(argmax, int32(best))
		}
	}
	return y, argmax
}

func randomPooling(r *rand.Rand) Pooling {
	p := Pooling{Size: 1 + r.IntN(5), Stride: 1 + r.IntN(4)}
	p.Padding = r.IntN(p.Size/2 + 1)
	smallest := max(1, p.Size-2*p.Padding)
	p.Height, p.Width = smallest+r.IntN(12), smallest+r.IntN(20*p.Stride)
	p.OutHeight, p.OutWidth = (p.Height+2*p.Padding-p.Size)/p.Stride+1, (p.Width+2*p.Padding-p.Size)/p.Stride+1
	return p
}

// randomTies returns n values, drawn from a few that are hard to compare: both zeros, infinities and different NaNs.
func randomTies(r *rand.Rand, n int) []float32 {
	choices := []uint32{0xff800000, 0x80000000, 0, 0xbf800000, 1, 0x7f800000, 0x7fc00001, 0xffc00002}
	choices = choices[:1+r.IntN(len(choices))]
	values := make([]float32, n)
	for i := range values {
		values[i] = math.Float32frombits(choices[r.IntN(len(choices))])
	}
	return values
}

func haveSameBits(a, b float32) bool { return math.Float32bits(a) == math.Float32bits(b) }

func TestPoolingMatchesReferenceExactly(t *testing.T) {
	forEachImplementation(t, func(r *rand.Rand) {
		for _, randomValues := range []func(*rand.Rand, int) []float32{randomFloats, randomTies} {
			p := randomPooling(r)
			inSize, outSize := p.Height*p.Width, p.OutHeight*p.OutWidth
			x := randomValues(r, (1+r.IntN(5))*inSize)
			wantY, wantArgmax := slowMaxima(p, x)
			n := len(wantY)

			// The values after the first n must not change.
			margin, argmax := randomFloats(r, vectorLen), make([]int32, n+vectorLen)
			for _, indices := range [][]int32{nil, argmax[:n]} {
				y := slices.Concat(randomFloats(r, n), margin)
				p.Maxima(y[:n], indices, x)
				if !slices.EqualFunc(y, slices.Concat(wantY, margin), haveSameBits) {
					t.Fatalf("%+v: got the maxima %v, want %v", p, y, wantY)
				}
			}
			if !slices.Equal(argmax, slices.Concat(wantArgmax, make([]int32, vectorLen))) {
				t.Fatalf("%+v: got the indices %v, want %v", p, argmax, wantArgmax)
			}

			dy, dx, wantDx := randomFloats(r, n), randomFloats(r, len(x)), make([]float32, len(x))
			for i, at := range wantArgmax {
				wantDx[i/outSize*inSize+int(at)] += dy[i]
			}
			p.Gradient(dx, dy, argmax[:n])
			checkEqual(t, "Gradient", dx, wantDx)
		}
	})
}
