package imaging

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/images"
)

// An imageLibrary is an optional native library that speeds up decoding for some image formats.
type imageLibrary struct {
	name, formats string                 // the library's name and the formats that it speeds up, for messages
	find          func() (string, error) // returns an error if the library is unavailable
}

var imageLibraries = []imageLibrary{
	{"libjpeg-turbo", libjpegTurboFormats(images.HasFastJPEG()), images.JPEGLibrary},
	{"libdeflate", "PNG", images.PNGLibrary},
	{"libwebp", "WebP", images.WebPLibrary},
}

// libjpegTurboFormats describes the JPEG variants that libjpeg-turbo decodes faster than the built-in decoders.
// fastBaseline indicates whether the built-in JPEG decoder is available on this CPU.
func libjpegTurboFormats(fastBaseline bool) string {
	if fastBaseline {
		return "CMYK JPEG (ordinary JPEG does not need it)"
	}
	return "JPEG"
}

// LibraryAdvice returns advice to install the optional decoding libraries that are missing on this machine, or
// "" if none is missing. The text is appended to the advice of pipeline.Stats.Bottleneck.
func LibraryAdvice() string { return libraryAdvice(imageLibraries) }

func libraryAdvice(libraries []imageLibrary) string {
	var missing []string
	for _, l := range libraries {
		if _, err := l.find(); err != nil {
			missing = append(missing, l.name+" for "+l.formats)
		}
	}
	if missing == nil {
		return ""
	}
	return "; to decode images faster, install " + strings.Join(missing, " and ") + " (see shardfeed doctor)"
}
