package imaging

import (
	"errors"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// libraryAdvice suggests installing only the image libraries that are missing.
func TestLibraryAdvice(t *testing.T) {
	found := imageLibrary{"libwebp", "WebP", func() (string, error) { return "libwebp.so.7", nil }}
	missing := imageLibrary{"libdeflate", "PNG", func() (string, error) { return "", errors.New("not found") }}
	if got := libraryAdvice([]imageLibrary{found}); got != "" {
		t.Errorf("got %q with all libraries", got)
	}
	want := "; to decode images faster, install libdeflate for PNG (see shardfeed doctor)"
	if got := libraryAdvice([]imageLibrary{found, missing}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAdviceListsFormatsNeedingLibjpegTurbo(t *testing.T) {
	for fastBaseline, want := range map[bool]string{false: "JPEG", true: "CMYK JPEG (ordinary JPEG does not need it)"} {
		if got := libjpegTurboFormats(fastBaseline); got != want {
			t.Errorf("turboFiles(%t) = %q, want %q", fastBaseline, got, want)
		}
	}
}
