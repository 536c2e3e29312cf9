// Package folder reads directories and zip archives that contain one image, audio or video file per sample.
//
// The subdirectories of the folder that the user specifies are the classes, sorted by name. If the user specifies
// several folders and all samples are directly inside them, those folders are the classes. Rows are ordered as in
// torchvision's ImageFolder. Samples outside the class directories come last, and have a null label.
//
// If there is a "metadata file", such as metadata.csv, it defines the rows and columns instead. Each directory may
// have one, with paths relative to that directory. A "path column" is replaced by the contents of its files:
// file_name becomes image, audio or video, mask_file_name becomes mask, and file_names and frames_file_names become
// lists. These names also work in records and in lists of records. In batches, a list of files is JSON with base64
// contents. A missing file in file_name makes the row bad, and so does one in any other column that is read. A column in
// which no path refers to a file remains text.
//
// Audio, video, zip archives and images that need Pillow are read only if the folder has no other data, or if the
// path selects them explicitly. Package discover raises a doubt if a table hides audio or video that way.
package folder

import (
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/parquet"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0 + array.Version + csv.Version + json.Version + parquet.Version

// checksVersion is the format.Format.ChecksVersion of this package's formats, which read metadata files too.
const checksVersion = csv.ChecksVersion + parquet.ChecksVersion

var imagesFormat, rareImagesFormat, audioFormat, videoFormat lazy.Value[*format.Format]

// Images returns the format for folders of the image files that package images can decode.
func Images() *format.Format { return imagesFormat.Get(newImages) }

func newImages() *format.Format {
	f := newFormat("images", format.ImageExts, format.IsCommonImage)
	f.Sniff = format.IsImage
	f.Select = selectImages
	f.Sidecars = slices.Sorted(maps.Keys(metadataFormats()))
	f.MayBeMetadata = func(files []source.File, hasReadme bool, _ []byte) bool {
		return hasReadme && len(files) <= maxReadmeImages
	}
	f.Flat = func(files []source.File) bool { return !HasMetadata(files) }
	return f
}

// maxReadmeImages is the largest number of images that may be illustrations for a README rather than data.
const maxReadmeImages = 10

// RareImages returns the format for folders of less common image types, which are recognized only by their
// extensions.
func RareImages() *format.Format {
	return rareImagesFormat.Get(func() *format.Format {
		return newFormat("images", slices.Concat(format.ImageAliases, format.PillowExts), format.IsCommonImage)
	})
}

// Audio returns the format for folders of audio files, which are recognized by their extensions and read as bytes.
func Audio() *format.Format {
	return audioFormat.Get(func() *format.Format { return newFormat("audio", format.AudioExts, format.AudioMedia.Matches) })
}

// Video is like Audio, for video files.
func Video() *format.Format {
	return videoFormat.Get(func() *format.Format { return newFormat("video", format.VideoExts, format.VideoMedia.Matches) })
}

// newFormat returns a folder format with the given name. A file counts as a sample if its extension is in exts, or if
// isSample accepts its name.
func newFormat(name string, exts []string, isSample func(name string) bool) *format.Format {
	return &format.Format{
		Name:          name,
		Version:       Version,
		ChecksVersion: checksVersion,
		Suffixes:      exts,
		Open:          open,
		HasRows:       func(file string) bool { return format.HasSuffix(file, exts) || isSample(file) },
		Folder:        true,
		OneGroup:      true,
		FileNames:     true,
		ImageFolder:   name == "images",
		JSON: func(files []source.File) bool {
			return slices.ContainsFunc(files, func(f source.File) bool { return strings.HasSuffix(f.Name, "metadata.jsonl") })
		},
	}
}

// formatForMedium returns the folder format that reads all files of media type m (images, audio or video).
func formatForMedium(m *format.MediaType) *format.Format {
	switch m {
	case format.AudioMedia:
		return Audio()
	case format.VideoMedia:
		return Video()
	}
	return RareImages()
}
