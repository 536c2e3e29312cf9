package imaging

import (
	"strings"

	"github.com/shardfeed/shardfeed/shards/images"
)

// An imageLibrary is an optional library that decodes some files faster.
type imageLibrary struct {
	name, formats string
	find          func() (string, error)
}

var imageLibraries = []imageLibrary{
	{"libjpeg-turbo", turboFormats(images.FastBaseline()), images.Library},
	{"libdeflate", "PNG", images.PNGLibrary},
	{"libwebp", "WebP", images.WebPLibrary},
}

// turboFormats returns the kinds of files that libjpeg-turbo decodes faster than the built-in decoders.
func turboFormats(fastBaseline bool) string {
	if fastBaseline {
		return "progressive or CMYK JPEG (baseline JPEG does not need it)"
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
