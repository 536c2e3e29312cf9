package images

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/fastjpeg"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

func requireFastJPEG(t testing.TB) {
	if !HasFastJPEG() {
		t.Skip("needs AVX2")
	}
}

// randomProgressiveJPEG returns a valid progressive file that is determined by seed, and its size.
func randomProgressiveJPEG(seed, maxSide int) ([]byte, image.Point) {
	r := rand.New(rand.NewPCG(1, uint64(seed)))
	m := randomTestImage(r, maxSide)
	return m.encode(r, randomScript(r, len(m.sampling))), m.size
}

// decodeWithoutWarning returns libjpeg-turbo's RGBA pixels for file, or an error if the library complains.
func decodeWithoutWarning(library *turbo, file []byte, size image.Point) ([]byte, error) {
	pix := make([]byte, 4*size.X*size.Y)
	warned, err := library.decode(pix, file, size, false)
	if warned {
		err = errors.New("libjpeg-turbo warns about the file")
	}
	return pix, err
}

// compareRegion decodes a region of file, and returns an error unless it equals that region of the image want.
func compareRegion(d *fastjpeg.Decoder, file []byte, region image.Rectangle, downscale int, want []byte, width int) error {
	if !d.Decode(file, region, downscale) {
		return fmt.Errorf("region %v at scale 1/%d was rejected", region, downscale)
	}
	for y := region.Min.Y; y < region.Max.Y; y++ {
		got, want := d.Line(region.Min.X, y, region.Dx()), want[4*(y*width+region.Min.X):][:4*region.Dx()]
		if !bytes.Equal(got, want) {
			return fmt.Errorf("line %d of %v at scale 1/%d is\n%v, want\n%v", y, region, downscale, got, want)
		}
	}
	return nil
}

// The built-in decoder accepts progressive files of random sizes, subsampling, scans and restart intervals. It produces
// exactly the same pixels as libjpeg-turbo for random regions at every scale.
func TestProgressiveMatchesLibjpegTurbo(t *testing.T) {
	requireFastJPEG(t)
	library := requireLibjpegTurbo(t)
	var d fastjpeg.Decoder
	for seed := range 400 {
		file, full := randomProgressiveJPEG(seed, []int{20, 70, 70, 200}[seed%4])
		if !fastjpeg.Accepts(file) {
			t.Fatalf("seed %d: Accepts returned false", seed)
		}
		r := rand.New(rand.NewPCG(2, uint64(seed)))
		for _, downscale := range []int{1, 2, 4, 8} {
			if downscale > 1 && min(full.X, full.Y) < 16 { // libjpeg-turbo infers the factor from the output size
				continue
			}
			size := reducedSize(full, downscale)
			want, err := decodeWithoutWarning(library, file, size)
			region := image.Rectangle{Max: size}
			for i := 0; i < 4 && err == nil; i++ {
				err = compareRegion(&d, file, region, downscale, want, size.X)
				region = image.Rect(r.IntN(size.X), r.IntN(size.Y), r.IntN(size.X), r.IntN(size.Y))
				region.Max = region.Max.Add(image.Pt(1, 1))
			}
			if err != nil {
				t.Fatalf("seed %d, size %v: %v", seed, full, err)
			}
		}
	}
}

// The built-in decoder rejects incomplete and unusual progressive files, and LacksLibrary reports them.
func TestUnusualProgressiveFilesNeedLibjpegTurbo(t *testing.T) {
	requireFastJPEG(t)
	disableLibjpegTurbo(t)
	r := rand.New(rand.NewPCG(1, 1))
	m := &testImage{image.Pt(8, 8), []image.Point{{1, 1}}, []map[image.Point]*[64]int{{{}: {9, 5, -3}}}}
	scan := func(first, last, high, low int) testScan { return testScan{[]int{0}, first, last, high, low} }
	encode := func(script ...testScan) []byte { return m.encode(r, script) }
	dc, ac := scan(0, 0, 0, 0), scan(1, 63, 0, 0)
	good := encode(dc, ac)
	lastScan := bytes.LastIndex(good, []byte{0xff, startOfScan})
	insert := func(at int, marker byte, content []byte) []byte {
		return slices.Concat(good[:at], appendSegment(nil, marker, content...), good[at:])
	}
	var d fastjpeg.Decoder
	if LacksLibrary(good) || !d.Decode(good, image.Rect(0, 0, 1, 1), 1) {
		t.Fatal("the valid file was rejected")
	}
	for what, file := range map[string][]byte{
		"a missing band":          encode(dc, scan(1, 62, 0, 0)),
		"a missing AC bit":        encode(dc, scan(1, 63, 0, 1)),
		"a missing DC bit":        encode(scan(0, 0, 0, 1), ac),
		"a skipped bit":           encode(dc, scan(1, 63, 0, 2), scan(1, 63, 1, 0)),
		"a repeated scan":         encode(dc, ac, ac),
		"AC before DC":            encode(ac, dc),
		"no end marker":           good[:len(good)-2],
		"late quantization table": insert(lastScan, quantizationTables, make([]byte, 65)),
		"unknown JFIF version":    insert(2, firstApplication, []byte("JFIF\x00\x03\x00\x00\x00\x01\x00\x01\x00\x00")),
	} {
		if !LacksLibrary(file) || d.Decode(file, image.Rect(0, 0, 1, 1), 1) {
			t.Errorf("a file with %s was accepted", what)
		}
	}
}

func TestProgressiveFileWithFalseSizeAllocatesLittle(t *testing.T) {
	requireFastJPEG(t)
	file, _ := randomProgressiveJPEG(1, 20)
	copy(file[bytes.Index(file, []byte{0xff, progressiveFrame})+5:], []byte{0x20, 0, 0x20, 0})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	ok := new(fastjpeg.Decoder).Decode(file, image.Rect(0, 0, 0x2000, 0x2000), 1)
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; ok || n > 1<<20 {
		t.Errorf("Decode returned %t after allocating %d bytes, want false and at most 1 MiB", ok, n)
	}
}

// checkProgressiveFile returns an error if d accepts a progressive file that libjpeg-turbo complains about or decodes
// differently. It also checks that the region from corner to the end of the image equals that part of the whole image.
func checkProgressiveFile(d *fastjpeg.Decoder, file []byte, corner image.Point, downscale int) error {
	var full image.Point
	for marker, data := range jpegSegments(file) {
		if marker == progressiveFrame && len(data) >= 5 {
			full = image.Pt(int(data[3])<<8|int(data[4]), int(data[1])<<8|int(data[2]))
			break
		}
	}
	if !d.Decode(file, image.Rect(0, 0, 1, 1), 1) || full.X == 0 || full.X*full.Y > 1<<20 {
		return nil
	}
	whole := image.Rectangle{Max: full}
	isWholeAccepted := d.Decode(file, whole, 1) // false if there are extreme coefficients
	if library, _ := findTurbo(); library != nil {
		want, err := decodeWithoutWarning(library, file, full)
		if err == nil && isWholeAccepted {
			err = compareRegion(d, file, whole, 1, want, full.X)
		}
		if err != nil {
			return err
		}
	}
	var fresh fastjpeg.Decoder
	size := reducedSize(full, downscale)
	if !fresh.Decode(file, image.Rectangle{Max: size}, downscale) {
		if isWholeAccepted {
			return fmt.Errorf("the file was accepted at full size, but not at scale 1/%d", downscale)
		}
		return nil
	}
	var want []byte
	for y := range size.Y {
		want = append(want, fresh.Line(0, y, size.X)...)
	}
	return compareRegion(d, file, image.Rect(corner.X%size.X, corner.Y%size.Y, size.X, size.Y), downscale, want, size.X)
}

func progressiveSeeds(t testing.TB) [][]byte {
	requireFastJPEG(t)
	files := [][]byte{readTestdata(t, "good/q50.420.progressive.jpeg"), readTestdata(t, "rare/restarts.jpeg")}
	for seed := range 24 {
		file, _ := randomProgressiveJPEG(seed, 40)
		files = append(files, file)
	}
	return files
}

func TestCorruptProgressiveFilesAreRejectedOrMatchLibjpegTurbo(t *testing.T) {
	var d fastjpeg.Decoder
	for i, good := range progressiveSeeds(t) {
		for what, file := range mutate.Copies(good, 1, 300) {
			if err := checkProgressiveFile(&d, file, image.Pt(9, 17), 1<<(i%4)); err != nil {
				t.Errorf("file %d, %s: %v", i, what, err)
			}
		}
	}
}

func FuzzProgressive(f *testing.F) {
	for i, file := range progressiveSeeds(f) {
		f.Add(file, byte(len(file)), byte(9), byte(i))
	}
	var d fastjpeg.Decoder // reuses its buffers across inputs
	f.Fuzz(func(t *testing.T, file []byte, x, y, scale byte) {
		if err := checkProgressiveFile(&d, file, image.Pt(int(x), int(y)), 1<<(scale%4)); err != nil {
			t.Fatal(err)
		}
	})
}
