package images

import (
	"bytes"
	"cmp"
	"image"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/cpu"

	"github.com/shardfeed/shardfeed/internal/mutate"
	"github.com/shardfeed/shardfeed/shards/images/internal/baseline"
)

// baselineFiles returns files that the fast path must accept. SHARDFEED_PHOTOS can name others,
// with a pattern.
func baselineFiles(t testing.TB) (*turbo, map[string][]byte) {
	library, err := findTurbo()
	if err != nil || !cpu.X86.HasAVX2 {
		t.Skip("needs AVX2 and libjpeg-turbo")
	}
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
	return library, files
}

// Any part has exactly the pixels of libjpeg-turbo.
func TestBaseline(t *testing.T) {
	library, files := baselineFiles(t)
	var fast baseline.Decoder
	for name, file := range files {
		size, _, _ := library.header(file)
		want := make([]byte, 4*size.X*size.Y)
		if _, err := library.decode(want, file, size, false); err != nil {
			t.Fatal(name, err)
		}
		r, part := rand.New(rand.NewPCG(1, uint64(len(file)))), image.Rectangle{Max: size}
		for range 50 {
			if fast.Decode(file[:r.IntN(len(file))], part) || !fast.Decode(file, part) {
				t.Fatalf("%s is declined, or accepted without its end", name)
			}
			for y := part.Min.Y; y < part.Max.Y; y++ {
				if got, want := fast.Line(part.Min.X, y, part.Dx()), want[4*(y*size.X+part.Min.X):][:4*part.Dx()]; !bytes.Equal(got, want) {
					t.Fatalf("%s: line %d of %v is\n%v, want\n%v", name, y, part, got, want)
				}
			}
			part = image.Rect(r.IntN(size.X), r.IntN(size.Y), r.IntN(size.X), r.IntN(size.Y))
			part.Max = part.Max.Add(image.Pt(1, 1))
		}
	}
}

// Damage that libjpeg-turbo notices is declined, also if it lies outside the part.
func TestBaselineDamaged(t *testing.T) {
	library, files := baselineFiles(t)
	var fast baseline.Decoder
	for name, good := range files {
		const version = 11 // of JFIF, which only gives a warning
		for what, file := range mutate.Copies(good, 1, 150) {
			if !fast.Decode(file, image.Rect(0, 0, 1, 1)) || file[version] != good[version] {
				continue
			}
			size, _, _ := library.header(file)
			if warned, err := library.decode(make([]byte, 4*size.X*size.Y+1), file, size, false); warned || err != nil {
				t.Errorf("%s, %s: accepted, but libjpeg-turbo warns or fails: %v", name, what, err)
			}
		}
	}
}

// An accepted file is one that libjpeg-turbo decodes, and a part has the pixels of the whole.
func FuzzBaseline(f *testing.F) {
	library, files := baselineFiles(f)
	for _, file := range files {
		f.Add(file, byte(len(file)), byte(9))
	}
	var used baseline.Decoder // it has the memory of earlier files
	f.Fuzz(func(t *testing.T, file []byte, x, y byte) {
		var fresh baseline.Decoder
		if !used.Decode(file, image.Rect(0, 0, 1, 1)) {
			return
		}
		size, _, _ := library.header(file)
		if _, err := library.decode(make([]byte, 4*size.X*size.Y+1), file, size, false); err != nil {
			t.Fatal("accepted, but libjpeg-turbo fails:", err)
		}
		part := image.Rect(int(x)%size.X, int(y)%size.Y, size.X, size.Y)
		if !used.Decode(file, part) || !fresh.Decode(file, image.Rectangle{Max: size}) {
			t.Fatal("only some parts are accepted")
		}
		for y := part.Min.Y; y < size.Y; y++ {
			if !bytes.Equal(used.Line(part.Min.X, y, part.Dx()), fresh.Line(0, y, size.X)[4*part.Min.X:]) {
				t.Fatalf("line %d of %v differs from that of the whole image", y, part)
			}
		}
	})
}
