package images

import "math"

// A kernel computes the weights of a bilinear or bicubic filter with the floating-point operations
// of Pillow and PyTorch. A conversion to float64 keeps the compiler from fusing a product with a
// sum, which would round differently.
type kernel struct {
	bicubic      bool
	size         int     // of the source
	scale, reach float64 // in pixels of the source
	shrink       float64 // from pixels of the source to the kernel's argument
}

func (f filter) kernel() kernel {
	scale := f.size / float64(f.scaled)
	return kernel{f.kind == Bicubic, int(f.size), scale, f.reach(), 1 / max(scale, 1)}
}

// taps returns the first source of pixel i of the result, and the weights from there on. They lie
// in buffer. Divide them by their sum.
func (k *kernel) taps(buffer []float64, i int) (first int, weights []float64, sum float64) {
	center := float64((float64(i) + 0.5) * k.scale)
	first = max(int(center-k.reach+0.5), 0)
	weights = buffer[:min(int(center+k.reach+0.5), k.size)-first]
	source := float64(first)
	for j := range weights {
		x := math.Abs(float64((source - center + 0.5) * k.shrink))
		w := 0.0
		switch {
		case x < 1 && !k.bicubic:
			w = 1 - x
		case x < 1:
			w = float64((float64(1.5*x)-2.5)*x*x) + 1
		case x < 2 && k.bicubic:
			w = float64((float64((float64((x-5)*x)+8)*x) - 4) * -0.5)
		}
		weights[j] = w
		sum += w
		source++
	}
	return first, weights, sum
}
