package workload

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/jpeg"
	"math"
	"math/rand/v2"
	"sync"
)

// numImages is the number of distinct images in the JPEG workload.
const numImages = 16

// jpegGenerator returns a function that appends one sample, a label and a JPEG file, to a row. The images repeat
// every numImages samples, but a JPEG comment containing the seed and the sample index makes each file unique.
func jpegGenerator(seed uint64) func(int, []byte) []byte {
	all := jpegFiles()
	return func(index int, row []byte) []byte {
		row = binary.NativeEndian.AppendUint32(row, uint32(index))
		file := all[index%numImages]
		row = append(row, file[:2]...) // the start-of-image marker; a comment may follow
		row = append(row, 0xFF, 0xFE, 0, 2+16)
		row = binary.BigEndian.AppendUint64(row, seed)
		row = binary.BigEndian.AppendUint64(row, uint64(index))
		return append(row, file[2:]...)
	}
}

// jpegFiles returns the encoded images, which are generated on the first call.
var jpegFiles = sync.OnceValue(func() (all [numImages][]byte) {
	var wg sync.WaitGroup
	for i := range all {
		wg.Go(func() { all[i] = generateJPEG(uint64(i)) })
	}
	wg.Wait()
	return all
})

// generateJPEG returns a synthetic JPEG file that takes as long to decode as a photograph. Like a photograph, it has
// high-contrast large shapes and faint details.
func generateJPEG(seed uint64) []byte {
	r := rand.New(rand.NewPCG(seed, 0))
	m := image.NewYCbCr(image.Rect(0, 0, 500, 375), image.YCbCrSubsampleRatio420)
	fillFractalNoise(r, m.Y, m.YStride, 18)
	fillFractalNoise(r, m.Cb, m.CStride, 6)
	fillFractalNoise(r, m.Cr, m.CStride, 6)
	var file bytes.Buffer
	if err := jpeg.Encode(&file, m, &jpeg.Options{Quality: 95}); err != nil {
		panic(err) // writing to a buffer can't fail
	}
	return file.Bytes()
}

// fillFractalNoise fills an image plane with the sum of several octaves of random noise. Each octave has half the
// feature size and half the power of the previous one.
func fillFractalNoise(r *rand.Rand, plane []byte, width int, strength float64) {
	values := make([]float64, len(plane))
	for cell := 64; cell > 0; cell /= 2 {
		gridWidth := width/cell + 2
		corners := make([]float64, gridWidth*(len(plane)/width/cell+2))
		for i := range corners {
			corners[i] = strength * math.Sqrt(float64(cell)) * (r.Float64() - 0.5)
		}
		for i := range values {
			x, y := i%width, i/width
			at := y/cell*gridWidth + x/cell
			u, v := float64(x%cell)/float64(cell), float64(y%cell)/float64(cell)
			values[i] += (corners[at]*(1-u)+corners[at+1]*u)*(1-v) + (corners[at+gridWidth]*(1-u)+corners[at+gridWidth+1]*u)*v
		}
	}
	for i, v := range values {
		plane[i] = byte(min(max(0, 128+v), 255))
	}
}
