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
func TestRareJPEGFeaturesRequireLibjpegTurbo(t *testing.T) {
	runWithAndWithoutLibraries(t, testRareJPEGFeaturesRequireLibjpegTurbo)
}

func testRareJPEGFeaturesRequireLibjpegTurbo(t *testing.T) {
	files := map[string][]byte{
		"no Adobe segment": bytes.Replace(readTestdata(t, "good/cmyk.jpeg"), []byte("Adobe"), []byte("Other"), 1),
		// The file uses the standard Huffman tables. Turn them into comment segments.
		"no Huffman tables": bytes.ReplaceAll(readTestdata(t, "good/rgb.jpeg"), []byte{0xff, huffmanTables}, []byte{0xff, commentMarker}),
	}
	for _, name := range []string{"restarts", "arithmetic", "arithmetic.progressive", "subsampling"} {
		files[name] = readTestdata(t, "rare/"+name+".jpeg")
	}
	_, missing := JPEGLibrary()
	d := Decoder{Width: 9, Height: 7, Crop: Center(0)}
	for name, file := range files {
		isBuiltIn := name == "restarts" && HasFastJPEG()
		err := decodeWithGuardBytes(t, d, file)
		if (missing == nil || isBuiltIn) && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if missing != nil && !isBuiltIn && (!fault.IsTransient(err) || !strings.HasSuffix(err.Error(), "requires libjpeg-turbo: "+missing.Error())) {
			t.Errorf("%s without the library: %v", name, err)
		}
		if err := decodeWithGuardBytes(t, d, file[:len(file)/2]); err == nil || errors.Is(err, fault.ErrNoLibrary) {
			t.Errorf("half of %s: %v", name, err)
		}
	}
}

func TestLacksLibraryDetectsFilesNeedingLibjpegTurbo(t *testing.T) {
	disableLibjpegTurbo(t)
	for name, want := range map[string]bool{"q50.420.progressive.jpeg": !HasFastJPEG(), "cmyk.jpeg": true, "q50.420.jpeg": !HasFastJPEG(), "rgb8.png": false} {
		if got := LacksLibrary(readTestdata(t, "good/"+name)); got != want {
			t.Errorf("LacksLibrary(%s) = %v, want %v", name, got, want)
		}
	}
}

func TestCorruptJPEGIsNotReportedAsMissingLibrary(t *testing.T) {
	disableLibjpegTurbo(t)
	for _, marker := range []byte{arithmeticFrame, restartInterval} {
		file := readTestdata(t, "good/q50.420.progressive.jpeg")
		copy(file[len(file)-40:], []byte{0xff, marker, 0, 4, 0, 1})
		if err := decodeWithGuardBytes(t, Decoder{Width: 9, Height: 7, Crop: Center(0)}, file); err == nil || errors.Is(err, fault.ErrNoLibrary) {
			t.Errorf("marker %x: %v", marker, err)
		}
	}
}
