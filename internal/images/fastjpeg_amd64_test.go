package images

import (
	"bytes"
	"cmp"
	"image"
	"image/png"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/fastjpeg"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

// baselineFiles returns JPEG files that the baseline decoder must accept, keyed by name. If SHARDFEED_PHOTOS is set
// to a glob pattern, the matching files replace those in testdata/baseline.
func baselineFiles(t testing.TB) map[string][]byte {
	requireFastJPEG(t)
	names, err := filepath.Glob(cmp.Or(os.Getenv("SHARDFEED_PHOTOS"), "testdata/baseline/*.jpeg"))
	if len(names) == 0 {
		t.Fatal("no files", err)
	}
	files := map[string][]byte{}
	for _, name := range names {
		if files[name], err = os.ReadFile(name); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"q50.410", "q50.411", "q50.440"} {
		files[name] = readTestdata(t, "good/"+name+".jpeg")
	}
	maps.Copy(files, nonstandardJPEGs(t))
	return files
}

// nonstandardJPEGs returns JPEG files with irregularities that real cameras and image editors produce, keyed by
// description.
func nonstandardJPEGs(t testing.TB) map[string][]byte {
	file := readTestdata(t, "baseline/420.q90.jpeg") // 20 MCUs, with a restart marker after every two
	gray := readTestdata(t, "baseline/gray.q90.jpeg")
	frame := bytes.Index(file, []byte{0xff, 0xc0})
	tables := bytes.Index(file, []byte{0xff, 0xc4})
	interval := bytes.Index(file, []byte{0xff, 0xdd})
	scan := bytes.Index(file, []byte{0xff, 0xda})
	end := len(file) - 2
	const afterJFIF = 20

	fromZero := bytes.Clone(file)
	for i := range 3 {
		fromZero[frame+10+3*i] = byte(i)
		fromZero[scan+5+2*i] = byte(i)
	}
	noRange := bytes.Clone(file)
	noRange[scan+12] = 0
	return map[string][]byte{
		"padding at the end":   slices.Concat(file[:end], make([]byte, 30), file[end:]),
		"restart at the end":   slices.Concat(file[:end], []byte{0xff, 0xd1}, file[end:]),
		"fill bytes":           slices.Concat(file[:frame], []byte{0xff}, file[frame:end], []byte{0xff, 0xff}, file[end:]),
		"no Huffman tables":    slices.Concat(file[:tables], file[interval:]),
		"ids from 0, no JFIF":  slices.Concat(file[:2], fromZero[afterJFIF:]),
		"no range in the scan": noRange,
		"gray from Photoshop":  slices.Concat(gray[:2], []byte("\xff\xee\x00\x0eAdobe\x00\x64\x00\x00\x00\x00\x00"), gray[afterJFIF:]),
	}
}

func requireLibjpegTurbo(t *testing.T) *turbo {
	library, err := findTurbo()
	if err != nil {
		t.Skip(err)
	}
	return library
}

func reducedSize(size image.Point, reduced int) image.Point {
	return size.Add(image.Pt(reduced-1, reduced-1)).Div(reduced)
}

// The baseline decoder produces exactly the same pixels as libjpeg-turbo for random regions at every reduction
// factor. It rejects truncated files.
func TestBaselineMatchesLibjpegTurbo(t *testing.T) {
	library := requireLibjpegTurbo(t)
	var fast fastjpeg.Decoder
	for name, file := range baselineFiles(t) {
		full, _, _ := library.header(file)
		for _, reduced := range []int{1, 2, 4, 8} {
			if reduced > 1 && min(full.X, full.Y) < 16 { // libjpeg-turbo infers the factor from the output size
				continue
			}
			size := reducedSize(full, reduced)
			want := make([]byte, 4*size.X*size.Y)
			if _, err := library.decode(want, file, size, false); err != nil {
				t.Fatal(name, err)
			}
			r, part := rand.New(rand.NewPCG(1, uint64(len(file)))), image.Rectangle{Max: size}
			for range 50 {
				if fast.Decode(file[:r.IntN(len(file))], part, reduced) || !fast.Decode(file, part, reduced) {
					t.Fatalf("%s is declined, or accepted without its end", name)
				}
				for y := part.Min.Y; y < part.Max.Y; y++ {
					if got, want := fast.Line(part.Min.X, y, part.Dx()), want[4*(y*size.X+part.Min.X):][:4*part.Dx()]; !bytes.Equal(got, want) {
						t.Fatalf("%s, reduced by %d: line %d of %v is\n%v, want\n%v", name, reduced, y, part, got, want)
					}
				}
				part = image.Rect(r.IntN(size.X), r.IntN(size.Y), r.IntN(size.X), r.IntN(size.Y))
				part.Max = part.Max.Add(image.Pt(1, 1))
			}
		}
	}
}

// Common Decoder configurations produce the same pixels from baseline JPEG files with and without libjpeg-turbo.
func TestPixelsDoNotDependOnLibjpegTurbo(t *testing.T) {
	requireLibjpegTurbo(t)
	random := func(_, sample int) *rand.Rand { return rand.New(rand.NewPCG(1, uint64(sample))) }
	recipes := map[string]Decoder{
		"training":   {Width: 24, Height: 24, Crop: Random(random), Flip: random, Planar: true, Type: batch.Float32},
		"evaluation": {Width: 14, Height: 14, Resize: 16},
		"gray":       {Width: 9, Height: 9, Crop: Center(0), Mode: Gray},
		"reduced":    {Width: 2, Height: 2, Crop: Center(0)},
		"own size":   {},
	}
	const turned = "\xff\xe1\x00\x1eExif\x00\x00II*\x00\x08\x00\x00\x00\x01\x00\x12\x01\x03\x00\x01\x00\x00\x00\x06\x00\x00\x00"
	var files [][]byte
	for _, file := range baselineFiles(t) {
		files = append(files, file, slices.Concat(file[:2], []byte(turned), file[2:]))
	}
	in, err := batch.From(batch.Step{Samples: make([]int, len(files))}, batch.Ragged("image", files))
	if err != nil {
		t.Fatal(err)
	}
	for name, d := range recipes {
		t.Run(name, func(t *testing.T) {
			d.Column, d.Upright = "image", true
			want, err := d.Batches(1)(t.Context(), in)
			if err != nil {
				t.Fatal(err)
			}
			disableLibjpegTurbo(t)
			got, err := d.Batches(1)(t.Context(), in)
			if err != nil || !bytes.Equal(got.Column("image").Data, want.Column("image").Data) {
				t.Errorf("the pixels differ; error: %v", err)
			}
		})
	}
}

// Even without libjpeg-turbo, an ordinary JPEG file decodes to exactly the same pixels as in Pillow. Falling back to
// image/jpeg would produce different pixels.
func TestJPEGMatchesPillowWithoutLibjpegTurbo(t *testing.T) {
	requireFastJPEG(t)
	disableLibjpegTurbo(t)
	for _, name := range []string{"gray", "q50.410", "q50.411", "q50.420", "q50.420.progressive", "q50.422", "q50.440", "q50.444"} {
		want, err := png.Decode(bytes.NewReader(readTestdata(t, "pillow/"+name+",99,70,150,103,51,33.png")))
		if err != nil {
			t.Fatal(err)
		}
		got := image.NewRGBA(want.Bounds())
		d := Decoder{Width: 51, Height: 33, Crop: fixedCrop(image.Rect(99, 70, 150, 103)), Mode: RGBA}
		err = d.Decode(got.Pix, readTestdata(t, "good/"+name+".jpeg"), 0, 0)
		if err != nil || !bytes.Equal(got.Pix, want.(*image.RGBA).Pix) {
			t.Errorf("%s: the pixels differ; error: %v", name, err)
		}
	}
}

// The baseline decoder rejects every corrupt file that libjpeg-turbo rejects, even if the corruption is outside the
// requested region.
func TestBaselineRejectsCorruptFiles(t *testing.T) {
	library := requireLibjpegTurbo(t)
	var c codec
	for name, good := range baselineFiles(t) {
		if name == "no Huffman tables" { // If this file triggers a libjpeg-turbo warning, only the baseline decoder can read it.
			continue
		}
		for what, file := range mutate.Copies(good, 1, 150) {
			if !c.jpeg.Decode(file, image.Rect(0, 0, 1, 1), 1) {
				continue
			}
			size, _, _ := library.header(file)
			if _, err := c.decodeTurbo(source{file: file, size: size, turbo: library}, 1); err != nil {
				t.Errorf("%s, %s: accepted, but it fails with libjpeg-turbo: %v", name, what, err)
			}
		}
	}
}

// FuzzBaseline checks that decoding a region produces the same pixels as cropping the fully decoded image. If
// libjpeg-turbo is installed, it must decode every file that the baseline decoder accepts.
func FuzzBaseline(f *testing.F) {
	for _, file := range baselineFiles(f) {
		f.Add(file, byte(len(file)), byte(9), byte(len(file)/2))
	}
	var used fastjpeg.Decoder // reuses its buffers across inputs
	f.Fuzz(func(t *testing.T, file []byte, x, y, scale byte) {
		var fresh fastjpeg.Decoder
		reduced := 1 << (scale % 4)
		isProgressive := bytes.Contains(file, []byte{0xff, progressiveFrame}) // FuzzProgressive covers these files
		if isProgressive || !used.Decode(file, image.Rect(0, 0, 1, 1), reduced) {
			return
		}
		s, err := openSource(file)
		if err == nil && s.turbo != nil {
			_, err = s.turbo.decode(make([]byte, 4*s.size.X*s.size.Y+1), file, s.size, false)
		}
		if err != nil && s.turbo != nil {
			t.Fatal("accepted, but libjpeg-turbo fails:", err)
		}
		if err != nil { // image/jpeg rejects a few rare headers
			return
		}
		size := reducedSize(s.size, reduced)
		part := image.Rect(int(x)%size.X, int(y)%size.Y, size.X, size.Y)
		if !used.Decode(file, part, reduced) || !fresh.Decode(file, image.Rectangle{Max: size}, reduced) {
			t.Fatal("only some parts are accepted")
		}
		for y := part.Min.Y; y < size.Y; y++ {
			if !bytes.Equal(used.Line(part.Min.X, y, part.Dx()), fresh.Line(0, y, size.X)[4*part.Min.X:]) {
				t.Fatalf("line %d of %v differs from that of the whole image", y, part)
			}
		}
	})
}
