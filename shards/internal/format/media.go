package format

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// The endings are those that the folders of Python's datasets allow.
var (
	imageEndings = strings.Fields(".jpg .jpeg .jfif .png .ppm .bmp .pgm .tif .tiff .webp .gif")
	imageAliases = strings.Fields(".jpe .apng .pnm .pbm") // of the same formats
	// Package images can't decode these, but Pillow can.
	pillowEndings = strings.Fields(`.avif .blp .bufr .bw .cur .dcx .dds .dib .emf .eps .fit .fits .flc .fli .ftc .ftu .gbr .grib .icb .icns .ico
		.iim .im .j2c .j2k .jp2 .jpc .jpf .jpx .msp .pcd .pcx .ps .psd .pxr .ras .rgb .rgba .sgi .tga .vda .vst .wmf .xbm .xpm`)
	audioEndings = strings.Fields(`.aac .aif .aiff .au .avr .caf .flac .htk .ircam .m4a .mat4 .mat5 .mp3 .mpc2k .nist .ogg .opus .paf .pvf
		.raw .rf64 .sd2 .sds .svx .voc .w64 .wav .wavex .wma .wve .xi`)
	videoEndings = strings.Fields(".3g2 .3gp .asf .avi .f4v .flv .m4v .mkv .mov .mp4 .mpeg .mpg .mxf .nut .ogm .webm .wmv")
)

// These are folders with a file for each sample, like images. Audio and video are bytes.
var (
	audio      = Format{Name: "audio", Suffixes: audioEndings, Open: openFolder}
	video      = Format{Name: "video", Suffixes: videoEndings, Open: openFolder}
	rareImages = Format{Name: "images", Suffixes: slices.Concat(imageAliases, pillowEndings), Open: openFolder}
)

// medium is images, audio or video.
type medium struct {
	column string
	kind   ipcfile.Kind
	number int
}

var (
	imageMedium = &medium{"image", ipcfile.Image, 0}
	audioMedium = &medium{"audio", ipcfile.Bytes, 1}
	videoMedium = &medium{"video", ipcfile.Bytes, 2}
)

var mediaByEnding = func() map[string]*medium {
	all := map[string]*medium{}
	for m, endings := range map[*medium][]string{
		imageMedium: slices.Concat(imageEndings, imageAliases, pillowEndings), audioMedium: audioEndings, videoMedium: videoEndings,
	} {
		for _, ending := range endings {
			all[ending] = m
		}
	}
	return all
}()

func lowerEnding(name string) string { return strings.ToLower(path.Ext(uncompressed(name))) }

// mediumOf returns the medium of a file by its name, or nil.
func mediumOf(name string) *medium { return mediaByEnding[lowerEnding(name)] }

// isCommonImage reports whether package images decodes files with this name.
func isCommonImage(name string) bool {
	ending := lowerEnding(name)
	return slices.Contains(imageEndings, ending) || slices.Contains(imageAliases, ending)
}

// byEnding returns a faster f for one goroutine. For media files and captions, the result of f
// must depend only on the ending, and f is called once for each ending.
func byEnding[T any](f func(name string) T) func(name string) T {
	var endings []string
	var results []T
	return func(name string) T {
		for i, ending := range endings {
			if strings.HasSuffix(name, ending) {
				return results[i]
			}
		}
		result := f(name)
		if ending := path.Ext(name); len(endings) < 8 && (IsSample(ending) || isCaption(ending)) {
			endings, results = append(endings, ending), append(results, result)
		}
		return result
	}
}

// mainMedium returns the medium with the most files, or nil if none has any.
func mainMedium(files []source.File) (most *medium) {
	var counts [3]int
	of := byEnding(mediumOf)
	for i := range files {
		if m := of(files[i].Name); m != nil {
			if counts[m.number]++; most == nil || counts[m.number] > counts[most.number] {
				most = m
			}
		}
	}
	return most
}

// has reports whether a file is a sample in a folder of m. Video containers also hold audio.
func (m *medium) has(name string) bool {
	own := mediumOf(name)
	return own == m || m == audioMedium && own == videoMedium
}

func (m *medium) format() *Format {
	return map[*medium]*Format{imageMedium: &rareImages, audioMedium: &audio, videoMedium: &video}[m]
}

// value returns the content of a file for Rows.Set.
func (m *medium) value(content []byte) any {
	if m.kind == ipcfile.Image {
		return Image(content)
	}
	return content
}

// ref returns a reference to a file for Rows.Set.
func (m *medium) ref(files []source.File, number int) Ref {
	return Ref{m.kind, int64(number), int64(number) + files[number].Size}
}
