package format

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// The extensions of media files, as accepted by the folder loaders of Python's datasets library.
var (
	ImageExts    = strings.Fields(".jpg .jpeg .jfif .png .ppm .bmp .pgm .tif .tiff .webp .gif")
	ImageAliases = strings.Fields(".jpe .apng .pnm .pbm") // alternative extensions for the formats in ImageExts
	// PillowExts lists the image formats that Pillow can decode, but package images cannot.
	PillowExts = strings.Fields(`.avif .blp .bufr .bw .cur .dcx .dds .dib .emf .eps .fit .fits .flc .fli .ftc .ftu .gbr .grib .icb .icns .ico
		.iim .im .j2c .j2k .jp2 .jpc .jpf .jpx .msp .pcd .pcx .ps .psd .pxr .ras .rgb .rgba .sgi .tga .vda .vst .wmf .xbm .xpm`)
	AudioExts = strings.Fields(`.aac .aif .aiff .au .avr .caf .flac .htk .ircam .m4a .mat4 .mat5 .mp3 .mpc2k .nist .ogg .opus .paf .pvf
		.raw .rf64 .sd2 .sds .svx .voc .w64 .wav .wavex .wma .wve .xi`)
	VideoExts = strings.Fields(".3g2 .3gp .asf .avi .f4v .flv .m4v .mkv .mov .mp4 .mpeg .mpg .mxf .nut .ogm .webm .wmv")
)

// MediaType is a category of media files: images, audio or video.
type MediaType struct {
	Column string // the name of the column that holds the files
	Kind   ipcfile.Kind
	index  int // a unique index from 0 to 2
}

// The supported media types.
var (
	ImageMedia = &MediaType{"image", ipcfile.Image, 0}
	AudioMedia = &MediaType{"audio", ipcfile.Bytes, 1}
	VideoMedia = &MediaType{"video", ipcfile.Bytes, 2}
)

var mediaByExt = func() map[string]*MediaType {
	all := map[string]*MediaType{}
	for m, exts := range map[*MediaType][]string{
		ImageMedia: slices.Concat(ImageExts, ImageAliases, PillowExts), AudioMedia: AudioExts, VideoMedia: VideoExts,
	} {
		for _, ext := range exts {
			all[ext] = m
		}
	}
	return all
}()

// MediaTypeOf returns the media type that the extension of name indicates, or nil if it is not a media file.
func MediaTypeOf(name string) *MediaType { return mediaByExt[Ext(name)] }

// IsCommonImage reports whether name has the extension of an image format that package images can decode.
func IsCommonImage(name string) bool {
	ext := Ext(name)
	return slices.Contains(ImageExts, ext) || slices.Contains(ImageAliases, ext)
}

// MemoizeByExt wraps f to cache its results for media and caption files by extension. For those files, the result of
// f must depend only on the extension. The returned function is not safe for concurrent use.
func MemoizeByExt[T any](f func(name string) T) func(name string) T {
	var exts []string
	var results []T
	return func(name string) T {
		for i, ext := range exts {
			if strings.HasSuffix(name, ext) {
				return results[i]
			}
		}
		result := f(name)
		if ext := path.Ext(name); len(exts) < 8 && (IsMediaFile(ext) || IsCaption(ext)) {
			exts, results = append(exts, ext), append(results, result)
		}
		return result
	}
}

// MainMediaType returns the most common media type among files, or nil if there are no media files.
func MainMediaType(files []source.File) (commonest *MediaType) {
	var counts [3]int
	typeOf := MemoizeByExt(MediaTypeOf)
	for i := range files {
		if m := typeOf(files[i].Name); m != nil {
			counts[m.index]++
			if commonest == nil || counts[m.index] > counts[commonest.index] {
				commonest = m
			}
		}
	}
	return commonest
}

// Matches reports whether the named file is of media type m. Video files also match the audio type, because video
// containers can hold audio.
func (m *MediaType) Matches(name string) bool {
	fileType := MediaTypeOf(name)
	return fileType == m || m == AudioMedia && fileType == VideoMedia
}

// IsMediaFile reports whether name has an image, audio or video extension.
func IsMediaFile(name string) bool { return MediaTypeOf(name) != nil }

// IsCaption reports whether name has the extension of a caption file: .txt or .caption.
func IsCaption(name string) bool {
	ext := path.Ext(name)
	return strings.EqualFold(ext, ".txt") || strings.EqualFold(ext, ".caption")
}

// IsImage reports whether head starts with the magic number of a common image format. Formats without a magic number
// can be recognized only by file name.
func IsImage(head []byte) bool {
	text := string(head[:min(len(head), 16)])
	hasSimpleMagic := slices.ContainsFunc([]string{"\xff\xd8\xff", "\x89PNG\r\n", "GIF8", "II*\x00", "MM\x00*", "P5\n", "P6\n"}, func(magic string) bool {
		return strings.HasPrefix(text, magic)
	})
	if hasSimpleMagic {
		return true
	}
	isBMP := strings.HasPrefix(text, "BM") && len(text) > 9 && text[6:10] == "\x00\x00\x00\x00"
	isWebP := strings.HasPrefix(text, "RIFF") && len(text) > 11 && text[8:12] == "WEBP"
	return isBMP || isWebP
}

// HEICAdvice ends the messages about photos in HEIC, the default format of iPhones.
const HEICAdvice = "HEIC photos are not supported, so convert them to JPEG, for example with heif-convert, and move the originals out"

// IsHEIC reports whether name has the extension of a HEIC or HEIF photo.
func IsHEIC(name string) bool {
	ext := Ext(name)
	return ext == ".heic" || ext == ".heif" || ext == ".hif"
}

// HasHEIC reports whether any of files is a HEIC photo.
func HasHEIC(files []source.File) bool {
	return slices.ContainsFunc(files, func(f source.File) bool { return IsHEIC(f.Name) })
}
