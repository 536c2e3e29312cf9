// Package folder reads directories and zip archives with a file for each sample: images, audio or video.
//
// The directories below a folder that the user has named are the classes, in the order of their
// names. If all samples are in the named folders themselves, these are the classes, unless there is
// only one. The rows are in the order of torchvision's ImageFolder. Samples beside the classes
// follow, and their label is null. If there is a metadata file, that has the rows and the columns.
//
// A metadata file may be in each directory, and its paths are relative to that. A column of paths is
// replaced by the files: file_name becomes image, audio or video, mask_file_name becomes mask, and
// file_names and frames_file_names become lists. These names also work in records and in lists of records.
// In batches, the files of a list are base64 in JSON. A missing image in file_name is a bad row. Any other
// column with a missing file keeps its paths, with a warning.
//
// Audio, video, zip archives and images that need Pillow are read only if the folder has no other data, or
// if the path names them.
package folder

import (
	"maps"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/csv"
	"github.com/shardfeed/shardfeed/shards/internal/format/json"
	"github.com/shardfeed/shardfeed/shards/internal/format/parquet"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0 + array.Version + csv.Version + json.Version + parquet.Version

var imagesFormat, rareImagesFormat, audioFormat, videoFormat lazy.Value[*format.Format]

// Images are folders of the image files that package images decodes.
func Images() *format.Format { return imagesFormat.Get(newImages) }

func newImages() *format.Format {
	f := newFormat("images", format.ImageExts, format.IsCommonImage)
	f.Sniff = format.IsImage
	f.Select = selectImages
	f.Sidecars = slices.Sorted(maps.Keys(metadataFiles()))
	f.MayBeMetadata = func(files []source.File, hasReadme bool, _ []byte) bool {
		return hasReadme && len(files) <= illustrations
	}
	f.Flat = func(files []source.File) bool { return !HasMetadata(files) }
	return f
}

// illustrations is how many images may belong to a README.
const illustrations = 10

// RareImages are folders of other image files, which are known by their extensions alone.
func RareImages() *format.Format {
	return rareImagesFormat.Get(func() *format.Format {
		return newFormat("images", slices.Concat(format.ImageAliases, format.PillowExts), format.IsCommonImage)
	})
}

// Audio is folders of audio files, which are known by their extensions and read as bytes.
func Audio() *format.Format {
	return audioFormat.Get(func() *format.Format { return newFormat("audio", format.AudioExts, format.AudioMedium.Has) })
}

// Video is like Audio, for video files.
func Video() *format.Format {
	return videoFormat.Get(func() *format.Format { return newFormat("video", format.VideoExts, format.VideoMedium.Has) })
}

// newFormat returns a format whose samples have one of some extensions, or pass isSample.
func newFormat(name string, exts []string, isSample func(name string) bool) *format.Format {
	return &format.Format{
		Name:          name,
		Version:       Version,
		ChecksVersion: parquet.ChecksVersion,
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

// formatOf returns the format that takes all files of a medium.
func formatOf(m *format.Medium) *format.Format {
	switch m {
	case format.AudioMedium:
		return Audio()
	case format.VideoMedium:
		return Video()
	}
	return RareImages()
}
