package simd

import "math"

// Pooling describes the windows of max pooling on a plane, which is one channel of an image. A plane has at most
// math.MaxInt32 values, and each window contains at least one of them.
type Pooling struct {
	Height, Width         int // size of an input plane
	OutHeight, OutWidth   int // size of an output plane
	Size, Stride, Padding int
}

// Maxima writes the maximum of each window in the planes x to y. Unless argmax is empty, it receives the index of each
// maximum within its plane. A window's maximum is its last NaN, if it has one, and otherwise the first of its largest
// values.
func (p *Pooling) Maxima(y []float32, argmax []int32, x []float32) {
	if len(argmax) > 0 {
		argmax = argmax[:len(y)]
	}
	if !useAVX2 || p.OutWidth < vectorLen/2 {
		p.plainMaxima(y, argmax, x, 0)
		return
	}
	inSize, outSize := p.Height*p.Width, p.OutHeight*p.OutWidth
	for in, out := 0, 0; out < len(y); in, out = in+inSize, out+outSize {
		plane := x[in:][:inSize]
		first, end := p.vectorLines(in, len(x)-in, len(y)-out)
		from, to := out+first*p.OutWidth, out+end*p.OutWidth
		if first > 0 {
			p.plainMaxima(y[out:from], skip(argmax, out), plane, 0)
		}
		if first < end {
			maximaAVX2(p, &y[from], skip(argmax, from), &plane[0], first*p.Stride-p.Padding, end-first)
		}
		if end < p.OutHeight {
			p.plainMaxima(y[to:out+outSize], skip(argmax, to), plane, end)
		}
	}
}

// skip returns argmax without its first n values, or nil if no indices are recorded.
func skip(argmax []int32, n int) []int32 {
	if len(argmax) == 0 {
		return nil
	}
	return argmax[n:]
}

// vectorLines returns the range of a plane's output lines that the assembly can compute. The assembly works on whole
// vectors, so it reads past both ends of an input line, and writes past the end of an output line. That rules out a few
// lines at the ends of the slices. inBefore is the number of input values before the plane. inLeft and outLeft are the
// numbers of input and output values from the start of the plane onwards.
func (p *Pooling) vectorLines(inBefore, inLeft, outLeft int) (first, end int) {
	numWritten := wholeVectors(p.OutWidth + vectorLen - 1)
	numRead := numWritten*p.Stride + p.Size - 1 - p.Padding
	for ; first < p.OutHeight; first++ {
		if top, _ := p.inputLines(first); inBefore+top*p.Width >= p.Padding {
			break
		}
	}
	for end = p.OutHeight; end > first; end-- {
		_, bottom := p.inputLines(end - 1)
		if (bottom-1)*p.Width+numRead <= inLeft && (end-1)*p.OutWidth+numWritten <= outLeft {
			break
		}
	}
	return first, end
}

// inputLines returns the range of input lines that the windows of an output line cover.
func (p *Pooling) inputLines(line int) (top, bottom int) {
	top = line*p.Stride - p.Padding
	return max(top, 0), min(top+p.Size, p.Height)
}

// plainMaxima is Maxima without assembly. y and argmax start at the given output line of the first plane in x.
func (p *Pooling) plainMaxima(y []float32, argmax []int32, x []float32, line int) {
	is2x2 := p.Size == 2 && p.Padding == 0
	for at := 0; at < len(y); line++ {
		if line == p.OutHeight {
			x, line = x[p.Height*p.Width:], 0
		}
		top, bottom := p.inputLines(line)
		lineStart := top * p.Width
		for left, end := -p.Padding, at+p.OutWidth; at < end; left, at = left+p.Stride, at+1 {
			var best candidate
			if is2x2 { // windowMaximum, unrolled for the most common windows
				corner := lineStart + left
				upper := larger(candidateAt(x, corner), candidateAt(x, corner+1))
				lower := larger(candidateAt(x, corner+p.Width), candidateAt(x, corner+p.Width+1))
				best = larger(upper, lower)
			} else {
				first := max(left, 0)
				best = windowMaximum(x[:bottom*p.Width], lineStart+first, min(left+p.Size, p.Width)-first, p.Width)
			}
			y[at] = best.value()
			if at < len(argmax) {
				argmax[at] = int32(best.index)
			}
		}
	}
}

// windowMaximum returns the maximum of a window that starts at plane[corner], and extends down to the last line of
// plane.
func windowMaximum(plane []float32, corner, width, planeWidth int) candidate {
	best := candidateAt(plane, corner)
	for start := corner; start < len(plane); start += planeWidth {
		for i := start; i < start+width; i++ {
			best = larger(best, candidateAt(plane, i))
		}
	}
	return best
}

// candidate is a value in a pooling window. Storing it as an integer lets the compiler choose between candidates with
// conditional moves, instead of unpredictable branches.
type candidate struct {
	bits  uint32
	index int
}

func candidateAt(plane []float32, index int) candidate {
	return candidate{math.Float32bits(plane[index]), index}
}

func (c candidate) value() float32 { return math.Float32frombits(c.bits) }

// larger returns next if it is larger than best or is NaN, and best otherwise.
func larger(best, next candidate) candidate {
	v := next.value()
	if v > best.value() {
		best = next
	}
	if isNaN := v != v; isNaN {
		best = next
	}
	return best
}

// Gradient sets dx to the gradient of Maxima's input: each value of dy is added at the index that Maxima has recorded.
func (p *Pooling) Gradient(dx, dy []float32, argmax []int32) {
	// Clearing a few planes at a time leaves them in the CPU cache for the additions.
	const minCleared = 2048
	inSize, outSize, cleared := p.Height*p.Width, p.OutHeight*p.OutWidth, 0
	for in, out := 0, 0; out < len(argmax); in, out = in+inSize, out+outSize {
		if in+inSize > cleared {
			cleared = min(in+max(inSize, minCleared), len(dx))
			clear(dx[in:cleared])
		}
		plane, gradients := dx[in:][:inSize], dy[out:][:outSize]
		for i, at := range argmax[out:][:outSize] {
			plane[at] += gradients[i]
		}
	}
}
