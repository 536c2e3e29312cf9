//go:build amd64 || arm64

package pixels

import (
	"slices"
	"sync"
)

const (
	// maxVectorRadius is the largest box radius for which the sum of the pixel values fits in 16 bits, as the SIMD
	// code requires.
	maxVectorRadius = 128
	// maxPooledBoxBuffer is the size in bytes of the largest scratch buffer that is kept for reuse.
	maxPooledBoxBuffer = 1 << 26
)

var boxBufferPool = sync.Pool{New: func() any { return new([]byte) }}

// boxBlur blurs m in place, with three horizontal and three vertical passes that alternate between scratch buffers.
// The buffers are padded with copies of the edge pixels, so the edges need no special case. A horizontal pass
// processes one line at a time, and a vertical pass processes the whole image at once.
func boxBlur(m *Image, horizontal, vertical boxFilter) {
	if !hasSIMD() || max(horizontal.radius, vertical.radius) > maxVectorRadius {
		boxBlurGeneric(m, horizontal, vertical)
		return
	}
	stride := 4 * m.Width
	left, top := 4*(horizontal.radius+1), stride*(vertical.radius+1)
	lineSize, imageSize := stride+2*left+tailPadding, len(m.Pix)+2*top+tailPadding
	memory := boxBufferPool.Get().(*[]byte)
	all := slices.Grow((*memory)[:0], 2*imageSize+2*lineSize)[:2*imageSize+2*lineSize]
	first, second := all[:imageSize], all[imageSize:2*imageSize]
	line, spare := all[2*imageSize:][:lineSize], all[2*imageSize+lineSize:]
	for y := range m.Height {
		copy(line[left:], m.Line(y))
		horizontal.runPass(spare[left:][:stride], line, 4)
		horizontal.runPass(line[left:][:stride], spare, 4)
		horizontal.runPass(first[top+y*stride:][:stride], line, 4)
	}
	vertical.runPass(second[top:][:len(m.Pix)], first, stride)
	vertical.runPass(first[top:][:len(m.Pix)], second, stride)
	vertical.runPass(m.Pix, first, stride)
	if cap(all) <= maxPooledBoxBuffer {
		*memory = all
		boxBufferPool.Put(memory)
	}
}

// runPass runs one box blur pass from src to dst, in which neighboring values are step bytes apart. It first fills
// the margins at both ends of src with copies of the edge pixels. It may overwrite up to 31 bytes past the end of
// dst.
func (b boxFilter) runPass(dst, src []byte, step int) {
	margin := step * (b.radius + 1)
	first, last := margin, margin+len(dst)-step
	for i := step; i <= margin; i += step {
		if step == 4 { // avoids two calls to copy
			*(*[4]byte)(src[first-i:]) = [4]byte(src[first:])
			*(*[4]byte)(src[last+i:]) = [4]byte(src[last:])
			continue
		}
		copy(src[first-i:][:step], src[first:])
		copy(src[last+i:][:step], src[last:])
	}
	n := (len(dst) + 31) &^ 31
	b.convolve(dst[:n], src[:n+2*margin], step)
}
