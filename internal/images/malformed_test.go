package images

import (
	"bytes"
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

// JPEG files with harmless irregularities are accepted, and structurally invalid files are rejected, both with and
// without libjpeg-turbo.
func TestJPEGStructureValidation(t *testing.T) {
	runWithAndWithoutLibraries(t, testJPEGStructureValidation)
}

func testJPEGStructureValidation(t *testing.T) {
	const frame, huffman, scan, quantization = 0xc0, 0xc4, 0xda, 0xdb // markers
	file, progressive := readTestdata(t, "good/q50.420.jpeg"), readTestdata(t, "good/q50.420.progressive.jpeg")
	end := []byte{0xff, 0xd9}
	at := func(marker byte) int { return bytes.Index(file, []byte{0xff, marker}) }
	after := func(marker byte) int { return at(marker) + 2 + int(binary.BigEndian.Uint16(file[at(marker)+2:])) }
	without := func(marker byte) []byte { return slices.Concat(file[:at(marker)], file[after(marker):]) }
	set := func(marker byte, offset int, values ...byte) []byte {
		changed := bytes.Clone(file)
		copy(changed[at(marker)+offset:], values)
		return changed
	}
	d := Decoder{Width: 9, Height: 7, Crop: Center(0)}
	for what, file := range map[string][]byte{
		"no last scan":        slices.Concat(progressive[:bytes.LastIndex(progressive, []byte{0xff, scan})], end), // less sharp, but complete
		"fill bytes":          slices.Concat(file[:at(frame)], []byte{0xff, 0xff}, file[at(frame):]),
		"bytes after the end": slices.Concat(file, file[:50]),
		"no JFIF header":      without(0xe0),
	} {
		if err := decodeWithGuardBytes(t, d, file); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	for what, file := range map[string][]byte{
		"only start and end":         slices.Concat(file[:2], end),
		"no frame":                   without(frame),
		"two frames":                 slices.Concat(file[:after(frame)], file[at(frame):]),
		"no scan":                    slices.Concat(file[:at(scan)], end),
		"empty scan":                 slices.Concat(file[:after(scan)], end),
		"precision of 7 bits":        set(frame, 4, 7),
		"height of 0":                set(frame, 5, 0, 0),
		"width of 0":                 set(frame, 7, 0, 0),
		"no components":              set(frame, 9, 0),
		"sampling factor of 0":       set(frame, 11, 0),
		"unknown quantization table": set(frame, 12, 9),
		"segment of 1 byte":          set(quantization, 2, 0, 1),
		"segment beyond the end":     set(huffman, 2, 0xff, 0xff),
		"too many Huffman codes":     set(huffman, 5, 0xff, 0xff),
		"unknown component":          set(scan, 5, 77),
		"unknown Huffman table":      set(scan, 6, 0x33),
	} {
		if decodeWithGuardBytes(t, d, file) == nil {
			t.Errorf("%s: no error", what)
		}
	}
}

// Decoding a randomly corrupted file of any format never panics or writes outside the output buffer.
func TestDecodeCorruptFiles(t *testing.T) { runWithAndWithoutLibraries(t, testDecodeCorruptFiles) }

func testDecodeCorruptFiles(t *testing.T) {
	names, err := filepath.Glob("testdata/good/*.*")
	if err != nil || len(names) < 40 {
		t.Fatalf("found %d test images, want at least 40 (error: %v)", len(names), err)
	}
	d := Decoder{Width: 9, Height: 7, Crop: Center(0), MaxPixels: 1 << 20, Upright: true}
	for _, name := range names {
		refused := 0
		for what, file := range mutate.Copies(readTestdata(t, "good/"+filepath.Base(name)), 1, 50) {
			if err := decodeWithGuardBytes(t, d, file); err != nil {
				if refused++; !strings.HasPrefix(err.Error(), "images: ") {
					t.Errorf("%s, %s: %v", name, what, err)
				}
			}
		}
		if refused == 0 {
			t.Errorf("%s: no damage was noticed", name)
		}
	}
}
