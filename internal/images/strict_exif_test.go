package images

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/shards/images/augment"
)

func TestStrictModeRejectsAmbiguousOrientation(t *testing.T) {
	const firstEntry, secondEntry = 22, 34 // offsets in the result of addEXIFOrientation
	photo := readTestdata(t, "good/q50.420.jpeg")
	turned := addEXIFOrientation(photo, binary.BigEndian, 6)
	with := func(at int, values ...byte) []byte {
		file := slices.Clone(turned)
		copy(file[at:], values)
		return file
	}
	xmp := func(file []byte) []byte { return slices.Concat(file, []byte(`tiff:Orientation="8"`)) }
	for name, test := range map[string]struct {
		file  []byte
		plain bool
	}{
		"no EXIF":             {photo, true},
		"big-endian":          {turned, true},
		"little-endian":       {addEXIFOrientation(photo, binary.LittleEndian, 3), true},
		"EXIF before XMP":     {xmp(turned), true},
		"only XMP":            {xmp(photo), false},
		"32 bits":             {with(secondEntry+2, 0, 4), false},
		"two values":          {with(secondEntry+4, 0, 0, 0, 2), false},
		"two orientations":    {with(firstEntry, 1, 0x12), false},
		"a value outside":     {with(firstEntry+4, 0, 0, 1, 0), false},
		"a cut directory":     {with(firstEntry-2, 0, 3), false},
		"a header of no TIFF": {with(12, 'X', 'X'), false},
	} {
		s, err := openSource(test.file)
		if err != nil || s.orientationMatchesPillow() != test.plain {
			t.Errorf("%s: want orientationMatchesPillow() = %v (error: %v)", name, test.plain, err)
		}
		_, err = Recipe{Upright: true, Strict: true}.Run(test.file, 0, func(s augment.Shape) []byte { return make([]byte, s.Len()) })
		if !test.plain && !errors.Is(err, ErrNotAsPillow) {
			t.Errorf("%s: the recipe's error is %v", name, err)
		}
	}
}

// FuzzPlainOrientation checks that parseOrientation returns the default orientation for well-formed EXIF data
// without an orientation tag.
func FuzzPlainOrientation(f *testing.F) {
	f.Add(jpegEXIF(addEXIFOrientation([]byte("\xff\xd8\xff\xda"), binary.BigEndian, 6)))
	f.Fuzz(func(t *testing.T, data []byte) {
		if has, plain := checkOrientationTag(data); plain && !has && parseOrientation(data) != 1 {
			t.Errorf("found no orientation, and it is %d", parseOrientation(data))
		}
	})
}

// Pillow ignores an eXIf chunk that follows the IEND chunk, but pngEXIF reads it. Strict mode must therefore report
// that the orientation may differ from Pillow's.
func TestStrictModeDetectsEXIFAfterIEND(t *testing.T) {
	chunk := pngChunk("eXIf", jpegEXIF(addEXIFOrientation(readTestdata(t, "good/q50.420.jpeg"), binary.BigEndian, 6)))
	file := readTestdata(t, "good/rgb8.png")
	end := len(file) - len(pngChunk("IEND", nil))
	for plain, file := range map[bool][]byte{true: slices.Concat(file[:end], chunk, file[end:]), false: slices.Concat(file, chunk)} {
		if s, err := openSource(file); err != nil || s.orientationMatchesPillow() != plain {
			t.Errorf("want orientationMatchesPillow() = %v (error: %v)", plain, err)
		}
	}
}
