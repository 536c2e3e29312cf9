package format

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// The file extensions of samples are those that the folders of Python's datasets allow.
var (
	ImageExts    = strings.Fields(".jpg .jpeg .jfif .png .ppm .bmp .pgm .tif .tiff .webp .gif")
	ImageAliases = strings.Fields(".jpe .apng .pnm .pbm") // of the same formats
	// Package images can't decode these, but Pillow can.
	PillowExts = strings.Fields(`.avif .blp .bufr .bw .cur .dcx .dds .dib .emf .eps .fit .fits .flc .fli .ftc .ftu .gbr .grib .icb .icns .ico
		.iim .im .j2c .j2k .jp2 .jpc .jpf .jpx .msp .pcd .pcx .ps .psd .pxr .ras .rgb .rgba .sgi .tga .vda .vst .wmf .xbm .xpm`)
	AudioExts = strings.Fields(`.aac .aif .aiff .au .avr .caf .flac .htk .ircam .m4a .mat4 .mat5 .mp3 .mpc2k .nist .ogg .opus .paf .pvf
		.raw .rf64 .sd2 .sds .svx .voc .w64 .wav .wavex .wma .wve .xi`)
	VideoExts = strings.Fields(".3g2 .3gp .asf .avi .f4v .flv .m4v .mkv .mov .mp4 .mpeg .mpg .mxf .nut .ogm .webm .wmv")
)

// Medium is images, audio or video.
type Medium struct {
	Column string
	Kind   ipcfile.Kind
	number int
}

// The media.
var (
	ImageMedium = &Medium{"image", ipcfile.Image, 0}
	AudioMedium = &Medium{"audio", ipcfile.Bytes, 1}
	VideoMedium = &Medium{"video", ipcfile.Bytes, 2}
)

var mediaByExt = func() map[string]*Medium {
	all := map[string]*Medium{}
	for m, exts := range map[*Medium][]string{
		ImageMedium: slices.Concat(ImageExts, ImageAliases, PillowExts), AudioMedium: AudioExts, VideoMedium: VideoExts,
	} {
		for _, ext := range exts {
			all[ext] = m
		}
	}
	return all
}()

// MediumOf returns the medium of a file by its name, or nil.
func MediumOf(name string) *Medium { return mediaByExt[Ext(name)] }

// IsCommonImage reports whether package images decodes files with this name.
func IsCommonImage(name string) bool {
	ext := Ext(name)
	return slices.Contains(ImageExts, ext) || slices.Contains(ImageAliases, ext)
}

// ByExt returns a faster f for one goroutine. For media files and captions, the result of f
// must depend only on the extension, and f is called once for each extension.
func ByExt[T any](f func(name string) T) func(name string) T {
	var exts []string
	var results []T
	return func(name string) T {
		for i, ext := range exts {
			if strings.HasSuffix(name, ext) {
				return results[i]
			}
		}
		result := f(name)
		if ext := path.Ext(name); len(exts) < 8 && (IsSample(ext) || IsCaption(ext)) {
			exts, results = append(exts, ext), append(results, result)
		}
		return result
	}
}

// MainMedium returns the medium with the most files, or nil if none has any.
func MainMedium(files []source.File) (most *Medium) {
	var counts [3]int
	of := ByExt(MediumOf)
	for i := range files {
		if m := of(files[i].Name); m != nil {
			counts[m.number]++
			if most == nil || counts[m.number] > counts[most.number] {
				most = m
			}
		}
	}
	return most
}

// Has reports whether a file is a sample in a folder of m. Video containers also hold audio.
func (m *Medium) Has(name string) bool {
	own := MediumOf(name)
	return own == m || m == AudioMedium && own == VideoMedium
}

// IsSample reports whether a file is an image, audio or video, by its name.
func IsSample(name string) bool { return MediumOf(name) != nil }

// IsCaption reports whether a file may be the caption of a sample.
func IsCaption(name string) bool {
	ext := path.Ext(name)
	return strings.EqualFold(ext, ".txt") || strings.EqualFold(ext, ".caption")
}

// IsImage reports whether a file is an image. Those without a magic number are found
// by name only.
func IsImage(head []byte) bool {
	text := string(head[:min(len(head), 16)])
	return slices.ContainsFunc([]string{"\xff\xd8\xff", "\x89PNG\r\n", "GIF8", "II*\x00", "MM\x00*", "P5\n", "P6\n"}, func(magic string) bool {
		return strings.HasPrefix(text, magic)
	}) || strings.HasPrefix(text, "BM") && len(text) > 9 && text[6:10] == "\x00\x00\x00\x00" || strings.HasPrefix(text, "RIFF") && len(text) > 11 && text[8:12] == "WEBP"
}
