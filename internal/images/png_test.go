package images

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"image"
	"image/color"
	"image/png"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/fastpng"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

func pngChunk(kind string, data []byte) []byte {
	chunk := slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(len(data))), []byte(kind), data)
	return binary.BigEndian.AppendUint32(chunk, crc32.ChecksumIEEE(chunk[4:]))
}

func zlibCompress(data []byte) []byte {
	var b bytes.Buffer
	w, _ := zlib.NewWriterLevel(&b, zlib.HuffmanOnly)
	w.Write(data)
	w.Close()
	return b.Bytes()
}

// buildPNG returns a PNG file with 8 bits per channel that contains the given chunks between IHDR and IEND.
func buildPNG(size image.Point, colorType byte, chunks ...[]byte) []byte {
	header := binary.BigEndian.AppendUint64(nil, uint64(size.X)<<32|uint64(size.Y))
	header = append(header, 8, colorType, 0, 0, 0)
	return slices.Concat([]byte(fastpng.Signature), pngChunk("IHDR", header), slices.Concat(chunks...), pngChunk("IEND", nil))
}

// randomPNG returns a non-interlaced 8-bit PNG file with a random size, color type, pixel data and row filters.
func randomPNG(r *rand.Rand) (file []byte, size image.Point) {
	noise := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return b
	}
	size = image.Pt(1+r.IntN(40), 1+r.IntN(12))
	kind := r.IntN(5)
	colorType := []byte{fastpng.Gray, fastpng.Paletted, fastpng.GrayAlpha, fastpng.RGB, fastpng.RGBA}[kind]
	var rows, chunks []byte
	for range size.Y {
		rows = append(append(rows, byte(r.IntN(5))), noise(size.X*max(kind, 1))...)
	}
	if colorType == fastpng.Paletted {
		colors := 1 + r.IntN(256)
		chunks = slices.Concat(pngChunk("PLTE", noise(3*colors)), pngChunk("tRNS", noise(1+r.IntN(colors))))
	}
	for data := range slices.Chunk(zlibCompress(rows), 1+r.IntN(300)) {
		chunks = append(chunks, pngChunk("IDAT", data)...)
	}
	return buildPNG(size, colorType, chunks), size
}

func randomRegion(r *rand.Rand, size image.Point) image.Rectangle {
	part := image.Rect(r.IntN(size.X), r.IntN(size.Y), r.IntN(size.X), r.IntN(size.Y))
	part.Max = part.Max.Add(image.Pt(1, 1))
	return part
}

// checkMatchesStdlibPNG decodes file with image/png, and checks that the result equals m within the given region.
func checkMatchesStdlibPNG(t *testing.T, m image.Image, file []byte, region image.Rectangle) {
	t.Helper()
	want, err := png.Decode(bytes.NewReader(file))
	if err != nil || want.Bounds() != m.Bounds() {
		t.Fatalf("accepted with the size %v, but image/png differs: %v", m.Bounds(), err)
	}
	for y := region.Min.Y; y < region.Max.Y; y++ {
		for x := region.Min.X; x < region.Max.X; x++ {
			if got, want := color.NRGBAModel.Convert(m.At(x, y)), color.NRGBAModel.Convert(want.At(x, y)); got != want {
				t.Fatalf("pixel (%d, %d) of %v is %v, want %v", x, y, region, got, want)
			}
		}
	}
}

// The fast PNG decoder accepts non-interlaced 8-bit files, and produces the same pixels as image/png for random
// regions.
func TestFastPNGMatchesStdlib(t *testing.T) {
	runWithAndWithoutLibraries(t, func(t *testing.T) {
		r, c := rand.New(rand.NewPCG(1, 2)), new(codec)
		for i := range long.PickNightly(t, 500, 100) {
			file, size := randomPNG(r)
			part := randomRegion(r, size)
			m := c.decodeFastPNG(file, part)
			if m == nil {
				t.Fatalf("file %d is declined", i)
			}
			checkMatchesStdlibPNG(t, m, file, part)
		}
	})
}

// A corrupt PNG file causes the same error as in image/png, even if the corruption is in rows below the requested
// region.
func TestCorruptPNGErrorMatchesStdlib(t *testing.T) {
	size, rows := image.Pt(2, 3), []byte{0, 1, 2, 4, 3, 4, 3, 5, 6}
	stream := zlibCompress(rows)
	pixels := pngChunk("IDAT", stream)
	gray := func(chunks ...[]byte) []byte { return buildPNG(size, fastpng.Gray, chunks...) }
	files := map[string][]byte{
		"a row too few":      gray(pngChunk("IDAT", zlibCompress(rows[:6]))),
		"a bomb":             gray(pngChunk("IDAT", zlibCompress(slices.Concat(rows, make([]byte, 1<<20))))),
		"a bad filter":       gray(pngChunk("IDAT", zlibCompress(slices.Concat(rows[:6], []byte{5, 0, 0})))),
		"a bad Adler sum":    gray(pngChunk("IDAT", slices.Concat(stream[:len(stream)-4], []byte{1, 2, 3, 4}))),
		"no Adler sum":       gray(pngChunk("IDAT", stream[:len(stream)-4])),
		"no pixels":          gray(),
		"interrupted pixels": gray(pngChunk("IDAT", stream[:5]), pngChunk("tEXt", nil), pngChunk("IDAT", stream[5:])),
		"text before pixels": gray(pngChunk("IDAT", nil), pngChunk("tEXt", nil), pixels),
		"a gray palette":     gray(pngChunk("PLTE", rows), pixels),
		"two headers":        gray(gray()[8:33], pixels),
	}
	for what, file := range mutate.Copies(gray(pixels), 1, 200) {
		files[what] = file
	}
	runWithAndWithoutLibraries(t, func(t *testing.T) {
		for what, file := range files {
			s, err := Decoder{}.open(file)
			if err != nil {
				continue
			}
			_, want := png.Decode(bytes.NewReader(file))
			if _, err := decodeRegion(new(codec), s, image.Rect(0, 0, 1, 1), 3); fmt.Sprint(err) != fmt.Sprint(want) {
				t.Errorf("%s: got the error %v, want %v", what, err, want)
			}
		}
	})
}

// FuzzPNG checks that any file accepted by the fast decoder is also accepted by image/png, with identical pixels.
// Chunk checksums are recomputed first, so that mutations reach the parser.
func FuzzPNG(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for seed := range uint64(12) {
		file, _ := randomPNG(r)
		f.Add(file, seed)
	}
	f.Fuzz(func(t *testing.T, file []byte, seed uint64) {
		file = bytes.Clone(file)
		for chunk := range fastpng.Chunks(file) {
			copy(chunk, pngChunk(chunk.Type(), chunk.Data()))
		}
		c := new(codec)
		s, err := Decoder{MaxPixels: 1 << 16}.open(file)
		if err != nil || s.format != pngFormat {
			return
		}
		s.isPillowCompatible() // must not panic
		part := randomRegion(rand.New(rand.NewPCG(seed, 0)), s.size)
		if m := c.decodeFastPNG(file, part); m != nil {
			checkMatchesStdlibPNG(t, m, file, part)
		}
		if m := c.png.Decode(file, part, fastpng.Inflate); m != nil {
			checkMatchesStdlibPNG(t, m, file, part)
		}
	})
}
