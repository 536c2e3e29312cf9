package images

import (
	"bytes"
	"image"
	"math/rand/v2"
	"strings"
	"testing"
)

// libwebp and the pure Go decoder produce the same pixels for random regions, with and without alpha.
func TestLibwebpMatchesGoDecoder(t *testing.T) {
	if _, err := WebPLibrary(); err != nil {
		t.Skip(err)
	}
	files := map[string][]byte{}
	for _, name := range []string{"lossy.webp", "lossy.alpha.webp", "lossless.webp", "turned.webp"} {
		files[name] = readTestdata(t, "good/"+name)
	}
	for _, c := range loadPillowCases(t) {
		if c.Native && strings.HasPrefix(c.Name, "WebP") {
			files[c.Name] = c.File
		}
	}
	for name, file := range files {
		t.Run(name, func(t *testing.T) {
			s, err := openSource(file)
			if err != nil {
				t.Fatal(err)
			}
			r := rand.New(rand.NewPCG(1, 2))
			parts := []image.Rectangle{{Max: s.size}}
			for range min(40, s.size.X*s.size.Y) {
				parts = append(parts, randomRegion(r, s.size))
			}
			decode := func() (all [][]byte) {
				for i, part := range parts {
					pix, err := decodeRegion(new(codec), s, part, 4-i%2)
					if err != nil {
						t.Fatal(err)
					}
					all = append(all, pix)
				}
				return all
			}
			if new(codec).decodeWithLibwebp(s, parts[1], true) == nil {
				t.Fatal("the library is not used")
			}
			got := decode()
			disableLibraries(t)
			for i, want := range decode() {
				if !bytes.Equal(got[i], want) {
					t.Errorf("the part %v differs", parts[i])
				}
			}
		})
	}
}

// A truncated WebP file is rejected even if it contains all the data for the requested region.
func TestTruncatedWebPIsRejected(t *testing.T) {
	runWithAndWithoutLibraries(t, func(t *testing.T) {
		d := Decoder{Width: 1, Height: 1, Crop: fixedCrop(image.Rect(0, 0, 1, 1))}
		for _, name := range []string{"lossy.webp", "lossy.alpha.webp", "lossless.webp"} {
			file := readTestdata(t, "good/"+name)
			for _, n := range []int{len(file) / 2, len(file) - 20} {
				if err := d.Decode(make([]byte, 3), file[:n], 0, 0); err == nil || !strings.Contains(err.Error(), "truncated") {
					t.Errorf("%s with %d of %d bytes: %v", name, n, len(file), err)
				}
			}
		}
	})
}
