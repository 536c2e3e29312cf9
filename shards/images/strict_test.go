package images

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"hash/crc32"
	"image"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/shards/images/internal/kerneltest"
)

// A pillowCase is a file with what Pillow makes of it. testdata/strict.py writes them.
type pillowCase struct {
	Name          string
	File          []byte
	Native        bool // the file is so common that a strict source must accept it
	Mode          string
	Width, Height int
	Sum           uint32 // the CRC-32 of the pixels in RGB
	Error         string
}

// pillowCases reads the cases. SHARDFEED_PILLOW can name another file.
func pillowCases(tb testing.TB) (cases []pillowCase) {
	tb.Helper()
	file, err := os.ReadFile(cmp.Or(os.Getenv("SHARDFEED_PILLOW"), "testdata/"+kerneltest.GoldenName("strict.jsonl.gz")))
	if err != nil {
		tb.Fatal(err)
	}
	lines, err := gzip.NewReader(bytes.NewReader(file))
	if err != nil {
		tb.Fatal(err)
	}
	for d := json.NewDecoder(lines); d.More(); {
		var c pillowCase
		if err := d.Decode(&c); err != nil {
			tb.Fatal(err)
		}
		cases = append(cases, c)
	}
	return cases
}

// partOf decodes a part of an image, and returns its pixels with 3 or 4 channels.
func partOf(c *codec, s source, part image.Rectangle, channels int) ([]byte, error) {
	_, read, _, err := c.decodePixels(s, part, 1, channels == 4)
	if err != nil {
		return nil, err
	}
	var pix []byte
	buffer := make([]byte, 4*part.Dx())
	for y := part.Min.Y; y < part.Max.Y; y++ {
		line := read(buffer, part.Min.X, y)
		for x := range part.Dx() {
			pix = append(pix, line[4*x:][:channels]...)
		}
	}
	return pix, nil
}

// A strict source gives Pillow's pixels or ErrNotAsPillow, whichever part is used.
func TestStrict(t *testing.T) {
	cases := pillowCases(t)
	both(t, func(t *testing.T) {
		_, noTurbo := Library()
		_, noWebP := WebPLibrary()
		c, accepted := new(codec), 0
		for _, want := range cases {
			s, err := Decoder{MaxPixels: 1 << 19}.open(want.File)
			if err != nil {
				if want.Native && noTurbo == nil {
					t.Errorf("%s: %v", want.Name, err)
				}
				continue
			}
			s.strict = true
			_, cornerErr := partOf(c, s, image.Rect(0, 0, 1, 1), 3)
			pix, err := partOf(c, s, image.Rectangle{Max: s.size}, 3)
			missing := s.format == jpegFormat && noTurbo != nil || s.format == webpFormat && noWebP != nil
			switch {
			case cornerErr == nil && want.Error != "":
				t.Errorf("%s: accepted, but Pillow raises %s", want.Name, want.Error)
			case err != nil:
				if want.Native && !missing || !errors.Is(err, ErrNotAsPillow) {
					t.Errorf("%s: %v", want.Name, err)
				}
			case want.Error != "" || s.size != image.Pt(want.Width, want.Height) || crc32.ChecksumIEEE(pix) != want.Sum:
				t.Errorf("%s: the pixels are not Pillow's %s", want.Name, want.Error)
			default:
				accepted++
			}
		}
		t.Logf("accepted %d of %d files", accepted, len(cases))
		if accepted < 50 {
			t.Errorf("accepted only %d files", accepted)
		}
	})
}

func TestIsRGB(t *testing.T) {
	compared := 0
	for _, want := range pillowCases(t) {
		s, err := openSource(want.File)
		if err != nil || want.Error != "" {
			continue
		}
		if compared++; s.isRGB() != (want.Mode == "RGB") {
			t.Errorf("%s: isRGB is %t, and Pillow's mode %s", want.Name, s.isRGB(), want.Mode)
		}
	}
	if compared < 100 {
		t.Errorf("compared only %d files", compared)
	}
}

// A strict source leaves these to Pillow, even though it might get the same pixels.
func TestStrictRefuses(t *testing.T) {
	refused := func(s source, reduced int) bool {
		s.strict = true
		_, _, _, err := new(codec).decodePixels(s, image.Rect(0, 0, 1, 1), reduced, false)
		return errors.Is(err, ErrNotAsPillow)
	}
	for _, c := range pillowCases(t) {
		if !strings.HasSuffix(c.Name, "with two images") && !strings.HasPrefix(c.Name, "GIF") {
			continue
		}
		if s, err := openSource(c.File); err != nil || !refused(s, 1) {
			t.Errorf("%s: not refused: %v", c.Name, err)
		}
	}
	s, err := openSource(read(t, "good/q50.420.jpeg"))
	if err != nil || !refused(s, 2) {
		t.Error("a lower resolution is not refused:", err)
	}
	if s.size = image.Pt(pillowMaxPixels+1, 1); s.isPillowCompatible() {
		t.Error("an image that Pillow takes for a bomb is plain")
	}
}
