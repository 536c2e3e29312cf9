package images

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"image"
	"image/draw"
	"image/png"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func readTestdata(tb testing.TB, name string) []byte {
	tb.Helper()
	file, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		tb.Fatal(err)
	}
	return file
}

// fixedCrop returns a Crop that always selects the given rectangle.
func fixedCrop(part image.Rectangle) Crop {
	return func(_, _ int, _, _ image.Point) image.Rectangle { return part }
}

// disableLibjpegTurbo makes libjpeg-turbo unavailable until the test ends.
func disableLibjpegTurbo(tb testing.TB) {
	found := findTurbo
	tb.Cleanup(func() { findTurbo = found })
	findTurbo = func() (*turbo, error) { return nil, errors.New("not for this test") }
}

// disableLibraries makes libjpeg-turbo, libdeflate and libwebp unavailable until the test ends.
func disableLibraries(tb testing.TB) {
	disableLibjpegTurbo(tb)
	deflate, webp := findDeflate, findWebP
	tb.Cleanup(func() { findDeflate, findWebP = deflate, webp })
	findDeflate = func() (*libdeflate, error) { return nil, errors.New("not for this test") }
	findWebP = func() (*libwebp, error) { return nil, errors.New("not for this test") }
}

// runWithAndWithoutLibraries runs test in two subtests: one with the installed C decoding libraries, and one with all
// of them disabled.
func runWithAndWithoutLibraries(t *testing.T, test func(*testing.T)) {
	t.Run("libraries", test)
	t.Run("standard", func(t *testing.T) {
		disableLibraries(t)
		for _, library := range []func() (string, error){JPEGLibrary, PNGLibrary, WebPLibrary} {
			if name, err := library(); name != "" || err == nil {
				t.Errorf("found the library %q, %v", name, err)
			}
		}
		test(t)
	})
}

// Decoded, cropped and resized images match the golden files that testdata/pillow.py generated with Pillow. Only JPEG
// images may have small rounding differences.
func TestDecodeMatchesPillow(t *testing.T) { runWithAndWithoutLibraries(t, testDecodeMatchesPillow) }

func testDecodeMatchesPillow(t *testing.T) {
	jpegTolerance := 3 // the standard library rounds luma and chroma differently
	if _, err := JPEGLibrary(); err == nil {
		jpegTolerance = 2
	}
	names, err := filepath.Glob("testdata/pillow/*.png")
	if err != nil || len(names) < 10 {
		t.Fatalf("found %d golden files, want at least 10 (error: %v)", len(names), err)
	}
	for _, name := range names {
		m, err := png.Decode(bytes.NewReader(readTestdata(t, filepath.Join("pillow", filepath.Base(name)))))
		if err != nil {
			t.Fatal(err)
		}
		want := image.NewRGBA(m.Bounds())
		draw.Draw(want, want.Rect, m, image.Point{}, draw.Src)

		parts := strings.Split(strings.TrimSuffix(filepath.Base(name), ".png"), ",")
		tolerance := 0
		if _, err := os.Stat("testdata/good/" + parts[0]); err != nil {
			parts[0] += ".jpeg"
			tolerance = jpegTolerance
		}
		var n [6]int
		for i := range n {
			if n[i], err = strconv.Atoi(parts[i+1]); err != nil {
				t.Fatal(err)
			}
		}
		d := Decoder{Width: n[4], Height: n[5], Crop: fixedCrop(image.Rect(n[0], n[1], n[2], n[3]))}
		got := make([]byte, 3*d.Width*d.Height)
		err = d.Decode(got, readTestdata(t, "good/"+parts[0]), 0, 0)
		if isClippedByPillow := parts[0] == "gray16.png" || parts[0] == "gray16.tiff"; isClippedByPillow {
			if !errors.Is(err, imagekind.ErrWouldClip) {
				t.Errorf("%s: got error %v, want ErrWouldClip", name, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		worst, sum := 0, 0
		for i, v := range got {
			off := int(v) - int(want.Pix[i/3*4+i%3])
			worst, sum = max(worst, off, -off), sum+max(off, -off)
		}
		mean := float64(sum) / float64(len(got))
		t.Logf("%s: differs by %.3f of 255 in the mean, %d at most", filepath.Base(name), mean, worst)
		if worst > tolerance || mean > 0.4 {
			t.Errorf("%s: differs by %.3f of 255 in the mean, %d at most", name, mean, worst)
		}
	}
}

// Flip mirrors about half of the images. The decision is independent of the crop size, even if Flip and Crop use the
// same random source.
func TestFlip(t *testing.T) {
	file := readTestdata(t, "good/q50.420.jpeg")
	source := func(epoch, sample int) *rand.Rand { return rand.New(rand.NewPCG(uint64(epoch), uint64(sample))) }
	small := map[bool]int{}
	for sample := range 1000 {
		var part image.Rectangle
		d := Decoder{Width: 8, Height: 2, Planar: sample%2 == 0}
		d.Crop = func(epoch, sample int, from, to image.Point) image.Rectangle {
			part = Random(source)(epoch, sample, from, to)
			return part
		}
		want, got := make([]byte, 3*8*2), make([]byte, 3*8*2)
		if err := d.Decode(want, file, 1, sample); err != nil {
			t.Fatal(err)
		}
		d.Flip = source
		if err := d.Decode(got, file, 1, sample); err != nil {
			t.Fatal(err)
		}
		flipped := !bytes.Equal(got, want)
		if part.Dx()*part.Dy() < 150*103/2 {
			small[flipped]++
		}
		if !flipped {
			continue
		}
		pixel, channel := 3, 1
		if d.Planar {
			pixel, channel = 1, 8*2
		}
		for i := range 8 * 2 {
			x, y := i%8, i/8
			for c := range 3 {
				if got[(y*8+x)*pixel+c*channel] != want[(y*8+7-x)*pixel+c*channel] {
					t.Fatalf("sample %d is not mirrored: %v, want the mirror image of %v", sample, got, want)
				}
			}
		}
	}
	if n := small[true] + small[false]; n < 300 || math.Abs(float64(small[true])/float64(n)-0.5) > 0.1 {
		t.Errorf("of the small parts, %d are mirrored and %d are not", small[true], small[false])
	}
}

// Neither the planar layout nor a Crop that selects the whole image changes the decoded pixel values.
func TestPlanarAndFullCropPreservePixels(t *testing.T) {
	file := readTestdata(t, "good/q50.420.jpeg")
	decode := func(d Decoder) []byte {
		d.Width, d.Height = 150, 103
		dst := make([]byte, 3*150*103)
		if err := d.Decode(dst, file, 0, 0); err != nil {
			t.Fatal(err)
		}
		return dst
	}
	want := decode(Decoder{})
	if !bytes.Equal(decode(Decoder{Crop: Center(0)}), want) {
		t.Error("a Crop of the whole image changes its pixels")
	}
	planar := decode(Decoder{Planar: true})
	for i, v := range want {
		if planar[i%3*150*103+i/3] != v {
			t.Fatalf("pixel %d has a different channel %d if Planar is set", i/3, i%3)
		}
	}
}

func TestDecodeRejectsInvalidInput(t *testing.T) {
	runWithAndWithoutLibraries(t, testDecodeRejectsInvalidInput)
}

func testDecodeRejectsInvalidInput(t *testing.T) {
	photo := readTestdata(t, "good/rgb8.png")
	bomb := bytes.Clone(photo)
	copy(bomb[16:], []byte{0, 0, 0x20, 0, 0, 0, 0x20, 0}) // 8192×8192
	binary.BigEndian.PutUint32(bomb[29:], crc32.ChecksumIEEE(bomb[12:29]))
	damaged := bytes.Clone(photo)
	damaged[len(damaged)/2] ^= 1
	file := readTestdata(t, "good/q50.420.jpeg")
	huge := bytes.Clone(file)
	sof := bytes.Index(huge, []byte{0xff, 0xc0})
	copy(huge[sof+5:], []byte{0xff, 0xdc, 0xff, 0xdc})
	large := bytes.Clone(file)
	copy(large[sof+5:], []byte{0x10, 0, 0x10, 0}) // 4096×4096

	exact := Decoder{Width: 150, Height: 103}
	for _, c := range []struct {
		d     Decoder
		bytes int
		file  []byte
		want  string
	}{
		{exact, 3 * 150 * 103, file, ""},
		{Decoder{}, 0, file, "invalid Width 0 or Height 0"},
		{exact, 3*150*103 - 1, file, "buffer has 46349 bytes, but the image requires 103×150×3"},
		{Decoder{Width: 103, Height: 150}, 3 * 150 * 103, file, "image size is 150×103, expected 103×150; set Crop"},
		{Decoder{Width: 150, Height: 103, Crop: fixedCrop(image.Rect(1, 0, 151, 103))}, 3 * 150 * 103, file, "Crop returned rectangle (1,0)-(151,103), which is empty or out of bounds for a 150×103"},
		{Decoder{Width: 150, Height: 103, Crop: fixedCrop(image.Rect(9, 9, 9, 12))}, 3 * 150 * 103, file, "Crop returned rectangle"},
		{Decoder{Width: 150, Height: 103, MaxPixels: 15449}, 3 * 150 * 103, file, "exceeds the limit of 15449 pixels (MaxPixels)"},
		{Decoder{Width: 150, Height: 103, MaxPixels: 15450}, 3 * 150 * 103, file, ""},
		{exact, 3 * 150 * 103, huge, "65500×65500 exceeds the limit of 134217728 pixels (MaxPixels)"},
		{exact, 3 * 150 * 103, large, fmt.Sprint(len(file), " bytes is too small for a 4096×4096 image")},
		{exact, 3 * 150 * 103, file[:len(file)*9/10], "images: "},
		{exact, 3 * 150 * 103, file[:100], "images: "},
		{exact, 3 * 150 * 103, nil, "images: the file is empty"},
		{exact, 3 * 150 * 103, []byte("<svg width=150>"), `images: unknown image format (the file starts with "<svg width=1"`},
		{exact, 3 * 150 * 103, bytes.Replace(readTestdata(t, "good/rgb.bmp"), []byte{24, 0}, []byte{16, 0}, 1), "images: bmp: unsupported BMP image; convert the image to PNG"},
		{exact, 3 * 150 * 103, []byte("\x89PNG\r\n\x1a\n and no more"), "images: "},
		{exact, 3 * 150 * 103, photo, "image size is 29×11, expected 150×103"},
		{Decoder{Width: 29, Height: 11}, 3 * 29 * 11, photo, ""},
		{Decoder{Width: 29, Height: 11}, 3 * 29 * 11, photo[:len(photo)/2], "images: png: invalid format: not enough pixel data"},
		{Decoder{Width: 29, Height: 11}, 3 * 29 * 11, damaged, "images: png: "},
		{Decoder{Width: 29, Height: 11, MaxPixels: 318}, 3 * 29 * 11, photo, "exceeds the limit of 318 pixels (MaxPixels)"},
		{Decoder{Width: 29, Height: 11}, 3 * 29 * 11, bomb, "bytes is too small for a 8192×8192 image"},
	} {
		err := c.d.Decode(make([]byte, c.bytes), c.file, 0, 0)
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%d bytes of a file: %v, want %q", len(c.file), err, c.want)
		}
	}
}

func TestDecodeRejectsTruncatedFiles(t *testing.T) {
	for _, name := range []string{"lossy.webp", "lossless.webp", "palette.gif", "inside.gif", "rgb.bmp", "palette.bmp", "rgb.tiff", "fax0.tiff", "rgb.ppm", "gray.pgm"} {
		file := readTestdata(t, "good/"+name)
		for end := range len(file) / 2 {
			if err := decodeWithGuardBytes(t, Decoder{Width: 9, Height: 7, Crop: Center(0)}, file[:end]); err == nil {
				t.Errorf("%s: no error for %d of %d bytes", name, end, len(file))
				break
			}
		}
	}
}

// A small file whose header claims 8192×8192 pixels is reported as truncated before memory is allocated for the
// image.
func TestForgedImageSizeDoesNotAllocate(t *testing.T) {
	for name, c := range map[string]struct{ size, claim string }{
		"rgb.bmp":     {"\x1d\x00\x00\x00\x0b\x00", "\x00\x20\x00\x00\x00\x20"},
		"palette.gif": {"\x1d\x00\x0b\x00", "\x00\x20\x00\x20"},
		"lossy.webp":  {"\x1d\x00\x0b\x00", "\x00\x20\x00\x20"},
		"rgb.tiff":    {"\x1d\x00\x00\x00\x01\x01\x03\x00\x01\x00\x00\x00\x0b\x00", "\x00\x20\x00\x00\x01\x01\x03\x00\x01\x00\x00\x00\x00\x20"},
		"gray.pgm":    {"29 11", "8192 8192"},
	} {
		file := bytes.Replace(readTestdata(t, "good/"+name), []byte(c.size), []byte(c.claim), 1)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := Decoder{Width: 8192, Height: 8192}.Decode(make([]byte, 3*8192*8192), file, 0, 0)
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc - 3*8192*8192; err == nil || !strings.Contains(err.Error(), "truncated") || n > 1<<20 {
			t.Errorf("%s: %v, %d bytes allocated", name, err, n)
		}
	}
}

// solidProgressiveJPEG returns a single-color progressive JPEG file with the given number of scans. Each scan after
// the first takes only a few bytes.
func solidProgressiveJPEG(width, height, scans int) []byte {
	file := []byte{0xff, 0xd8}
	segment := func(marker byte, content ...byte) {
		file = binary.BigEndian.AppendUint16(append(file, 0xff, marker), uint16(2+len(content)))
		file = append(file, content...)
	}
	segment(0xdb, append([]byte{0}, bytes.Repeat([]byte{1}, 64)...)...) // quantization
	size := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16([]byte{8}, uint16(height)), uint16(width))
	segment(0xc2, append(size, 3, 1, 0x11, 0, 2, 0x11, 0, 3, 0x11, 0)...)
	// Each of the two Huffman tables has a single one-bit code. In the first table, 0 repeats the previous block. In
	// the second, a 0 followed by 14 one bits encodes 32,767 empty blocks.
	codes := [16]byte{1}
	segment(0xc4, append(append([]byte{0x00}, codes[:]...), 0)...)
	segment(0xc4, append(append([]byte{0x10}, codes[:]...), 0xe0)...)
	blocks := (width + 7) / 8 * ((height + 7) / 8)
	segment(0xda, 3, 1, 0, 2, 0, 3, 0, 0, 0, 0)
	file = append(file, make([]byte, (3*blocks+7)/8)...)
	for i := 1; i < scans; i++ {
		segment(0xda, 1, byte(1+i%3), 0, 1, 63, 0)
		for left := blocks; left > 0; left -= 8 * 32767 { // 8 codes; a zero byte follows each 0xff
			for k := range 15 {
				v := ^byte(0)
				if zero := (15 - 8*k%15) % 15; zero < 8 {
					v &^= 0x80 >> zero
				}
				if file = append(file, v); v == 0xff {
					file = append(file, 0)
				}
			}
		}
	}
	return append(file, 0xff, 0xd9)
}

// A large progressive JPEG image with hundreds of scans is rejected before it is decoded. Small images and typical
// scan counts are accepted.
func TestJPEGScanLimit(t *testing.T) { runWithAndWithoutLibraries(t, testJPEGScanLimit) }

func testJPEGScanLimit(t *testing.T) {
	long.Test(t)
	d := Decoder{Width: 1, Height: 1, Crop: Center(0)}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := d.Decode(make([]byte, 3), solidProgressiveJPEG(2048, 2048, 499), 0, 0)
	runtime.ReadMemStats(&after)
	if err == nil || !strings.Contains(err.Error(), "too many scans (499) for a 2048×2048 image") {
		t.Errorf("499 scans: %v", err)
	}
	if n := after.TotalAlloc - before.TotalAlloc; n > 2<<20 {
		t.Errorf("499 scans: %d bytes allocated", n)
	}
	for _, scans := range []int{1, maxTypicalScans} {
		if err := d.Decode(make([]byte, 3), solidProgressiveJPEG(2048, 1024, scans), 0, 0); err != nil {
			t.Errorf("%d scans: %v", scans, err)
		}
	}
	if err := d.Decode(make([]byte, 3), solidProgressiveJPEG(100, 100, 499), 0, 0); err != nil {
		t.Errorf("499 scans of a small image: %v", err)
	}
	if err := d.checkLimits(source{format: jpegFormat, size: image.Pt(11648, 8736), file: solidProgressiveJPEG(11648, 8736, 18)}); err != nil {
		t.Errorf("a photo of 100 megapixels: %v", err)
	}
}

// Scan markers inside a metadata segment (as in a thumbnail) or after the end of the image (as in an appended video)
// do not count toward the JPEG scan limit.
func TestScanLimitIgnoresEmbeddedData(t *testing.T) {
	file := readTestdata(t, "good/q50.420.progressive.jpeg")
	marks := bytes.Repeat([]byte{0xff, 0xda, 0, 2}, 10_000)
	comment := append([]byte{0xff, 0xfe, 0x9c, 0x42}, marks...) // 2+40,000 bytes
	file = slices.Concat(file[:2], comment, file[2:], marks)
	if n := countScans(file); n != 10 {
		t.Errorf("%d scans, want 10", n)
	}
	if err := (Decoder{Width: 150, Height: 103}).Decode(make([]byte, 3*150*103), file, 0, 0); err != nil {
		t.Error(err)
	}
}

// decodeWithGuardBytes decodes file and returns the error from Decode. It fails the test if Decode writes outside the
// output buffer.
func decodeWithGuardBytes(t *testing.T, d Decoder, file []byte) error {
	t.Helper()
	n := 3 * d.Width * d.Height
	guarded := bytes.Repeat([]byte{0xa5}, n+200)
	err := d.Decode(guarded[100:100+n:100+n], file, 0, 0)
	if v := append(bytes.Clone(guarded[:100]), guarded[100+n:]...); !bytes.Equal(v, bytes.Repeat([]byte{0xa5}, 200)) {
		t.Error("Decode wrote outside the output buffer")
	}
	return err
}

// A JPEG file with a few extra bytes before the end marker is accepted, because ImageNet contains thousands of them.
// A file that lacks half of its image data is rejected.
func TestJPEGWithExtraOrMissingBytes(t *testing.T) {
	runWithAndWithoutLibraries(t, testJPEGWithExtraOrMissingBytes)
}

func testJPEGWithExtraOrMissingBytes(t *testing.T) {
	file := readTestdata(t, "good/q50.444.jpeg")
	d := Decoder{Width: 150, Height: 103}
	end := len(file) - 2
	if err := decodeWithGuardBytes(t, d, slices.Concat(file[:end], []byte{0, 0, 0, 0, 0}, file[end:])); err != nil {
		t.Errorf("5 bytes too many: %v", err)
	}
	if err := decodeWithGuardBytes(t, d, slices.Concat(file[:end/2], file[end:])); err == nil {
		t.Error("half the image is missing: no error")
	}
}

// The scaler matches a naive floating-point implementation of bilinear resizing, up to rounding.
func TestScaleMatchesFloatReference(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 60 {
		from, to := image.Pt(1+r.IntN(50), 1+r.IntN(50)), image.Pt(1+r.IntN(50), 1+r.IntN(50))
		pix := make([]byte, 3*from.X*from.Y)
		for i := range pix {
			pix[i] = byte(r.IntN(2) * 255) // worst case: maximum contrast
		}
		weights := func(from, to, i int) []float64 {
			w, scale := make([]float64, from), float64(from)/float64(to)
			sum := 0.0
			for k := range w {
				w[k] = max(0, 1-math.Abs((float64(k)+0.5)-(float64(i)+0.5)*scale)/max(scale, 1))
				sum += w[k]
			}
			for k := range w {
				w[k] /= sum
			}
			return w
		}
		got := make([]byte, 3*to.X*to.Y)
		var s scaler
		s.scale(got, func(line []byte, x, y int) []byte {
			for i := 0; i < len(line); i += 4 {
				copy(line[i:i+3], pix[3*(y*from.X+x+i/4):])
			}
			return line
		}, image.Rectangle{Max: from}, 1, target{width: to.X, height: to.Y})
		across := make([][]float64, to.X)
		for x := range across {
			across[x] = weights(from.X, to.X, x)
		}
		for i, v := range got {
			x, y, c := i/3%to.X, i/3/to.X, i%3
			want := 0.0
			for yy, wy := range weights(from.Y, to.Y, y) {
				if wy > 0 {
					for xx, wx := range across[x] {
						want += wx * wy * float64(pix[3*(yy*from.X+xx)+c])
					}
				}
			}
			if math.Abs(float64(v)-want) > 1.6 {
				t.Fatalf("%v to %v: value %d of pixel (%d, %d) is %d, want %.1f", from, to, c, x, y, v, want)
			}
		}
	}
}

func FuzzDecode(f *testing.F) {
	names, err := filepath.Glob("testdata/good/*.*")
	if err != nil || len(names) == 0 {
		f.Fatalf("found no seed files (error: %v)", err)
	}
	for i, name := range names {
		f.Add(readTestdata(f, "good/"+filepath.Base(name)), byte(20+i), byte(30-i), i%2 == 0)
	}
	f.Fuzz(func(t *testing.T, file []byte, width, height byte, planar bool) {
		d := Decoder{Width: 1 + int(width), Height: 1 + int(height), Planar: planar, MaxPixels: 1 << 20, Crop: Center(0), Upright: true}
		_ = decodeWithGuardBytes(t, d, file)
		disableLibjpegTurbo(t)
		_ = decodeWithGuardBytes(t, d, file)
	})
}

func ExampleCenter() {
	// The region that Resize(256) followed by CenterCrop(224) selects in a 500×375 image.
	fmt.Println(Center(256)(0, 0, image.Pt(500, 375), image.Pt(224, 224)))
	// Output: (86,23)-(414,351)
}
