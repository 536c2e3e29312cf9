package images

import "math"

// A filter computes the weights for resizing one dimension of an image, following Pillow's algorithm. The weights are
// identical on every CPU, because explicit float64 conversions prevent fused multiply-adds.
type filter struct {
	kind Interpolation
	// The interval to resize is size source pixels long. It starts at margin, a subpixel offset in [0, 1).
	margin, size float64
	// scaledSize is the interval's length after resizing. The output is then cropped to the pixels in [offset,
	// offset+count).
	scaledSize, offset, count int
	// reversed is true if the EXIF orientation will mirror this dimension. It affects how nearest-neighbor
	// interpolation breaks ties.
	reversed bool
}

// radius returns how far the filter extends on each side of its center, in source pixels.
func (f filter) radius() float64 {
	switch f.kind {
	case Nearest:
		return 1
	case Bicubic:
		return 2 * max(f.size/float64(f.scaledSize), 1)
	}
	return max(f.size/float64(f.scaledSize), 1)
}

// sourceRange returns the range [first, end) of source pixels that can affect the output.
func (f filter) sourceRange() (first, end int) {
	scale, radius := f.size/float64(f.scaledSize), f.radius()
	return max(int(f.margin+float64(float64(f.offset)*scale)-radius), 0),
		int(math.Ceil(f.margin + min(float64(float64(f.offset+f.count)*scale)+radius, f.size)))
}

// visitWeights calls visit for each output pixel i. It passes the index of the first contributing source pixel, and
// the weights of the consecutive source pixels starting there. The weights are not normalized, so visit must divide
// them by sum.
func (f filter) visitWeights(visit func(i, first int, weights []float64, sum float64)) {
	scale, radius, edge := f.size/float64(f.scaledSize), f.radius(), f.margin+f.size
	weights, last := make([]float64, int(2*radius)+2), int(math.Ceil(edge))-1
	if f.kind == Nearest {
		weights[0] = 1
		for i, first := range f.nearestIndices() {
			visit(i, first, weights[:1], 1)
		}
		return
	}
	bicubic := f.kind == Bicubic
	for i := range f.count {
		centre, sum := f.margin+float64((float64(f.offset+i)+0.5)*scale), 0.0
		first, end := max(int(centre-radius+0.5), 0), min(int(centre+radius+0.5), last+1)
		for k := first; k < end; k++ {
			w := 0.0
			if x := math.Abs(float64(k)+0.5-centre) / radius; x < 1 && bicubic {
				w = cubic(2 * x)
			} else if x < 1 {
				w = 1 - x
			}
			if k == 0 || k == last { // an edge pixel may be only partly inside the interval
				w *= min(float64(k+1), edge) - max(float64(k), f.margin)
			}
			weights[k-first] = w
			sum += w
		}
		visit(i, first, weights[:end-first], sum)
	}
}

// cubic evaluates the Catmull-Rom kernel at x, which must be between 0 and 2.
func cubic(x float64) float64 {
	if x < 1 {
		return 1 + float64(x*x*(float64(1.5*x)-2.5))
	}
	return 0.5 * (1 - x) * (2 - x) * (2 - x)
}

// nearestIndices returns the index of the nearest source pixel for each output pixel. Like Pillow, it computes
// positions by repeated addition rather than multiplication, so that ties round the same way.
func (f filter) nearestIndices() []int {
	step, last := f.size/float64(f.scaledSize), int(math.Ceil(f.margin+f.size))-1
	skip, margin := f.offset, f.margin
	if f.reversed {
		margin = float64(last+1) - f.margin - f.size
		skip = f.scaledSize - f.offset - f.count
	}
	added := min(skip, 1<<16) // bounds the loop for extreme aspect ratios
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
