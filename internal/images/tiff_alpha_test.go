package images

import (
	"bytes"
	"image"
	"image/color"
	"testing"

	"golang.org/x/image/tiff"

	"github.com/shardfeed/shardfeed/batch"
)

func TestTIFFAssociatedAlpha16(t *testing.T) {
	m := image.NewRGBA64(image.Rect(0, 0, 1, 1))
	m.SetRGBA64(0, 0, color.RGBA64{R: 0x00ff, G: 0x1180, B: 0x3333, A: 0x3333}) // alpha is 1/5
	var file bytes.Buffer
	err := tiff.Encode(&file, m, nil)
	if err != nil {
		t.Fatal(err)
	}
	for typ, want := range map[batch.Type][]byte{
		batch.Uint8:  {0, 5 * 0x11, 0xff},
		batch.Uint16: batch.Values("", []uint16{5 * 0x00ff, 5 * 0x1180, 0xffff}).Data,
	} {
		got := make([]byte, len(want))
		err := Decoder{Width: 1, Height: 1, Type: typ}.Decode(got, file.Bytes(), 0, 0)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v: got %x, %v, want %x", typ, got, err, want)
		}
	}
}
