package images

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// JPEG files that use rare features decode with libjpeg-turbo. Without the library, the error says that it is
// required. The error for a truncated file never blames the missing library.
func TestRareJPEG(t *testing.T) { both(t, testRareJPEG) }

func testRareJPEG(t *testing.T) {
	files := map[string][]byte{
		"no Adobe segment": bytes.Replace(read(t, "good/cmyk.jpeg"), []byte("Adobe"), []byte("Other"), 1),
		// The file uses the standard Huffman tables. Turn them into comment segments.
		"no Huffman tables": bytes.ReplaceAll(read(t, "good/rgb.jpeg"), []byte{0xff, huffmanTables}, []byte{0xff, commentMarker}),
	}
	for _, name := range []string{"restarts", "arithmetic", "arithmetic.progressive", "subsampling"} {
		files[name] = read(t, "rare/"+name+".jpeg")
	}
	_, missing := Library()
	d := Decoder{Width: 9, Height: 7, Crop: Center(0)}
	for name, file := range files {
		err := odd(t, d, file)
		if missing == nil && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if missing != nil && (!fault.IsTransient(err) || !strings.HasSuffix(err.Error(), "requires libjpeg-turbo: "+missing.Error())) {
			t.Errorf("%s without the library: %v", name, err)
		}
		if err := odd(t, d, file[:len(file)/2]); err == nil || errors.Is(err, fault.ErrNoLibrary) {
			t.Errorf("half of %s: %v", name, err)
		}
	}
}

func TestLacksLibrary(t *testing.T) {
	withoutTurbo(t)
	for name, want := range map[string]bool{"q50.420.progressive.jpeg": true, "cmyk.jpeg": true, "q50.420.jpeg": !FastBaseline(), "rgb8.png": false} {
		if got := LacksLibrary(read(t, "good/"+name)); got != want {
			t.Errorf("LacksLibrary(%s) = %v, want %v", name, got, want)
		}
	}
}

func TestDamagedPixelsNeedNoLibrary(t *testing.T) {
	withoutTurbo(t)
	for _, marker := range []byte{arithmeticFrame, restartInterval} {
		file := read(t, "good/q50.420.progressive.jpeg")
		copy(file[len(file)-40:], []byte{0xff, marker, 0, 4, 0, 1})
		if err := odd(t, Decoder{Width: 9, Height: 7, Crop: Center(0)}, file); err == nil || errors.Is(err, fault.ErrNoLibrary) {
			t.Errorf("marker %x: %v", marker, err)
		}
	}
}
