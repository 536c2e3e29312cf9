package images

import "math"

// A filter resizes one dimension of an image, as Pillow's resize does. It gives the same weights on
// every processor: a conversion to float64 keeps the compiler from fusing a product with a sum.
type filter struct {
	kind Interpolation
	// The part to resize has size pixels of the source, after a margin of less than one.
	margin, size float64
	// The part becomes scaled pixels. The result is count of them, from offset on.
	scaled, offset, count int
	// reversed is set if the image will be mirrored to stand upright. That decides which of
	// two pixels is nearest if both are equally near.
	reversed bool
}

// reach returns how far the filter extends to each side, in pixels of the source.
func (f filter) reach() float64 {
	switch f.kind {
	case Nearest:
		return 1
	case Bicubic:
		return 2 * max(f.size/float64(f.scaled), 1)
	}
	return max(f.size/float64(f.scaled), 1)
}

// sources returns the range of the source pixels that the result can depend on.
func (f filter) sources() (first, end int) {
	scale, reach := f.size/float64(f.scaled), f.reach()
	return max(int(f.margin+float64(float64(f.offset)*scale)-reach), 0),
		int(math.Ceil(f.margin + min(float64(float64(f.offset+f.count)*scale)+reach, f.size)))
}

// weights calls visit for each pixel of the result, with the first source pixel that it depends
// on, and the weights from there on. Divide them by their sum.
func (f filter) weights(visit func(i, first int, weights []float64, sum float64)) {
	scale, reach, edge := f.size/float64(f.scaled), f.reach(), f.margin+f.size
	weights, last := make([]float64, int(2*reach)+2), int(math.Ceil(edge))-1
	if f.kind == Nearest {
		weights[0] = 1
		for i, first := range f.nearest() {
			visit(i, first, weights[:1], 1)
		}
		return
	}
	bicubic := f.kind == Bicubic
	for i := range f.count {
		centre, sum := f.margin+float64((float64(f.offset+i)+0.5)*scale), 0.0
		first, end := max(int(centre-reach+0.5), 0), min(int(centre+reach+0.5), last+1)
		for k := first; k < end; k++ {
			w := 0.0
			if x := math.Abs(float64(k)+0.5-centre) / reach; x < 1 && bicubic {
				w = cubic(2 * x)
			} else if x < 1 {
				w = 1 - x
			}
			if k == 0 || k == last { // it may be only partly inside
				w *= min(float64(k+1), edge) - max(float64(k), f.margin)
			}
			weights[k-first] = w
			sum += w
		}
		visit(i, first, weights[:end-first], sum)
	}
}

// cubic is the Catmull-Rom kernel, for x from 0 to 2.
func cubic(x float64) float64 {
	if x < 1 {
		return 1 + float64(x*x*(float64(1.5*x)-2.5))
	}
	return 0.5 * (1 - x) * (2 - x) * (2 - x)
}

// nearest returns the nearest source pixel for each pixel of the result. It adds up the steps,
// so that ties round as in Pillow.
func (f filter) nearest() []int {
	step, last := f.size/float64(f.scaled), int(math.Ceil(f.margin+f.size))-1
	skip, margin := f.offset, f.margin
	if f.reversed {
		margin = float64(last+1) - f.margin - f.size
		skip = f.scaled - f.offset - f.count
	}
	added := min(skip, 1<<16) // a very narrow image must not take long
	at := margin + float64(step/2) + float64(float64(skip-added)*step)
	for range added {
		at += step
	}
	all := make([]int, f.count)
	for i := range all {
		if f.reversed {
			all[f.count-1-i] = last - min(int(at), last)
		} else {
			all[i] = min(int(at), last)
		}
		at += step
	}
	return all
}
