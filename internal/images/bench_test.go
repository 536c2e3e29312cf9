package images

import (
	"bytes"
	"image"
	"image/jpeg"
	"image/png"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// typicalJPEG returns a JPEG file that resembles an ImageNet sample: 500×375 pixels, 4:2:0 subsampling, about 110 KB.
// Set SHARDFEED_PHOTO to the path of a file to use that file instead.
func typicalJPEG(b *testing.B) []byte {
	b.Helper()
	if name := os.Getenv("SHARDFEED_PHOTO"); name != "" {
		file, err := os.ReadFile(name)
		if err != nil {
			b.Fatal(err)
		}
		return file
	}
	small, err := png.Decode(bytes.NewReader(readTestdata(b, "pillow/q50.420,0,0,150,103,150,103.png")))
	if err != nil {
		b.Fatal(err)
	}
	large := image.NewRGBA(image.Rect(0, 0, 500, 375))
	pix := make([]byte, 3*500*375)
	new(scaler).scale(pix, func(line []byte, x, y int) []byte {
		for i := 0; i < len(line); i += 4 {
			red, green, blue, _ := small.At(x+i/4, y).RGBA()
			line[i], line[i+1], line[i+2] = byte(red>>8), byte(green>>8), byte(blue>>8)
		}
		return line
	}, small.Bounds(), 1, target{width: 500, height: 375})
	r := rand.New(rand.NewPCG(1, 1))
	for i, v := range pix {
		large.Pix[i/3*4+i%3] = byte(min(max(int(v)+r.IntN(17)-8, 0), 255)) // add noise
	}
	var file bytes.Buffer
	for quality := 70; file.Len() < 105_000 && quality <= 100; quality++ {
		file.Reset()
		if err := jpeg.Encode(&file, large, &jpeg.Options{Quality: quality}); err != nil {
			b.Fatal(err)
		}
	}
	return file.Bytes()
}

func BenchmarkDecode(b *testing.B) {
	b.Run("libjpeg-turbo", func(b *testing.B) {
		if _, err := JPEGLibrary(); err != nil {
			b.Skip(err)
		}
		benchmarkDecode(b)
	})
	b.Run("without", func(b *testing.B) {
		disableLibjpegTurbo(b)
		benchmarkDecode(b)
	})
}

func benchmarkDecode(b *testing.B) {
	file := typicalJPEG(b)
	random := func(_, sample int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(sample))) }
	for _, c := range []struct {
		name string
		d    Decoder
	}{
		{"whole", Decoder{Width: 500, Height: 375}},
		{"planar", Decoder{Width: 500, Height: 375, Planar: true}},
		{"center224", Decoder{Width: 224, Height: 224, Crop: Center(256)}},
		{"bicubic224", Decoder{Width: 224, Height: 224, Resize: 256, Interpolation: Bicubic}},
		{"training", Decoder{Width: 224, Height: 224, Crop: Random(random), Flip: random, Planar: true, Type: batch.Float32, Std: []float64{0.25}}},
	} {
		b.Run(c.name, func(b *testing.B) {
			dst := make([]byte, 3*c.d.Width*c.d.Height*c.d.valueType().Size())
			b.SetBytes(int64(len(file)))
			b.ReportAllocs()
			for sample := 0; b.Loop(); sample++ {
				if err := c.d.Decode(dst, file, 0, sample); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
