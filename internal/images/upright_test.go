package images

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/color"
	"image/png"
	"math/rand/v2"
	"slices"
	"testing"
)

// exifTransposeResults lists, for each EXIF orientation, the result of Pillow's ImageOps.exif_transpose on an image
// with the rows {0, 1, 2} and {3, 4, 5}.
var exifTransposeResults = [][][]int{
	1: {{0, 1, 2}, {3, 4, 5}},
	2: {{2, 1, 0}, {5, 4, 3}},
	3: {{5, 4, 3}, {2, 1, 0}},
	4: {{3, 4, 5}, {0, 1, 2}},
	5: {{0, 3}, {1, 4}, {2, 5}},
	6: {{3, 0}, {4, 1}, {5, 2}},
	7: {{5, 2}, {4, 1}, {3, 0}},
	8: {{2, 5}, {1, 4}, {0, 3}},
}

func TestOrientationMappingMatchesPillow(t *testing.T) {
	for o, rows := range exifTransposeResults {
		for y, row := range rows {
			for x, want := range row {
				if p := orientation(o).storedPoint(image.Pt(x, y), image.Pt(3, 2)); 3*p.Y+p.X != want {
					t.Errorf("orientation %d: pixel (%d, %d) is %v of the file, want pixel %d", o, x, y, p, want)
				}
			}
		}
	}
}

// addEXIFOrientation returns a copy of a JPEG file with an EXIF segment that specifies orientation o.
func addEXIFOrientation(file []byte, order binary.AppendByteOrder, o int) []byte {
	tiff := order.AppendUint32([]byte("II*\x00"), 8)
	if order.String() == "BigEndian" {
		tiff = order.AppendUint32([]byte("MM\x00*"), 8)
	}
	tiff = order.AppendUint16(tiff, 2)
	for _, tag := range [][2]int{{0x103, 6}, {0x112, o}} { // the Compression and Orientation tags
		tiff = order.AppendUint16(order.AppendUint16(tiff, uint16(tag[0])), 3)
		tiff = order.AppendUint16(order.AppendUint16(order.AppendUint32(tiff, 1), uint16(tag[1])), 0)
	}
	head := append(binary.BigEndian.AppendUint16([]byte{0xff, 0xe1}, uint16(2+6+len(tiff))), "Exif\x00\x00"...)
	return slices.Concat(file[:2], head, tiff, file[2:])
}

// With Upright set, a JPEG file with an EXIF orientation decodes to the same image as a file whose pixels were
// rotated or flipped beforehand.
func TestUprightAppliesEXIFOrientation(t *testing.T) {
	runWithAndWithoutLibraries(t, testUprightAppliesEXIFOrientation)
}

func testUprightAppliesEXIFOrientation(t *testing.T) {
	file := readTestdata(t, "good/q50.420.jpeg")
	size := image.Pt(150, 103)
	pixels := make([]byte, 3*size.X*size.Y)
	if err := (Decoder{Width: size.X, Height: size.Y}).Decode(pixels, file, 0, 0); err != nil {
		t.Fatal(err)
	}
	source := func(epoch, sample int) *rand.Rand { return rand.New(rand.NewPCG(uint64(epoch), uint64(sample))) }
	for o := 1; o <= 8; o++ {
		turned := image.NewRGBA(image.Rectangle{Max: size})
		if o > 4 {
			turned = image.NewRGBA(image.Rect(0, 0, size.Y, size.X))
		}
		for y := range turned.Rect.Dy() {
			for x := range turned.Rect.Dx() {
				p := orientation(o).storedPoint(image.Pt(x, y), size)
				at := 3 * (p.Y*size.X + p.X)
				turned.SetRGBA(x, y, color.RGBA{pixels[at], pixels[at+1], pixels[at+2], 255})
			}
		}
		var same bytes.Buffer
		if err := png.Encode(&same, turned); err != nil {
			t.Fatal(err)
		}
		var order binary.AppendByteOrder = binary.LittleEndian
		if o%2 == 0 {
			order = binary.BigEndian
		}
		photo := addEXIFOrientation(file, order, o)
		whole := Decoder{Width: turned.Rect.Dx(), Height: turned.Rect.Dy(), Upright: true}
		if got, err := whole.Size(photo); err != nil || got != turned.Rect.Max {
			t.Fatalf("orientation %d: size %v, %v; want %v", o, got, err, turned.Rect.Max)
		}
		small := Decoder{Width: 20, Height: 31, Upright: true, Crop: Random(source), Flip: source}
		for sample := range 20 {
			d, most := whole, 0
			if sample > 0 {
				d, most = small, 2 // rows and columns are resized in a different order
			}
			d.Planar = sample%2 == 1
			got, want := make([]byte, 3*d.Width*d.Height), make([]byte, 3*d.Width*d.Height)
			if err := d.Decode(got, photo, 1, sample); err != nil {
				t.Fatal(err)
			}
			if err := d.Decode(want, same.Bytes(), 1, sample); err != nil {
				t.Fatal(err)
			}
			for i, v := range got {
				if off := int(v) - int(want[i]); max(off, -off) > most {
					t.Fatalf("orientation %d, sample %d: byte %d is %d, want %d", o, sample, i, v, want[i])
				}
			}
		}
	}
}

// Upright also applies the EXIF orientation of PNG, WebP and TIFF files.
func TestUprightSupportsNonJPEGFormats(t *testing.T) {
	d := Decoder{Width: 11, Height: 29, Upright: true}
	want, got := make([]byte, 3*11*29), make([]byte, 3*11*29)
	if err := (Decoder{Width: 11, Height: 29}).Decode(want, readTestdata(t, "pillow/turned.tiff,0,0,11,29,11,29.png"), 0, 0); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"turned.png", "turned.webp", "turned.tiff"} {
		if err := d.Decode(got, readTestdata(t, "good/"+name), 0, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %v, or other pixels than Pillow's", name, err)
		}
	}
}
