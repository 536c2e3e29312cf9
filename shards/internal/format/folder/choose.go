package folder

import (
	"context"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// DetectMedia finds the most common media type (images, audio or video) among files. It returns the format for that
// type, and the matching files with their captions. The format is nil if there are no media files.
func Samples(files []source.File) (*format.Format, []source.File) {
	m := format.MainMedium(files)
	if m == nil {
		return nil, nil
	}
	return formatOf(m), withCaptions(files, format.FilesWith(files, format.ByExt(m.Has)))
}

// DetectWithMetadata returns the format and the files to read for a media folder that has metadata files, such as
// metadata.csv. The format is nil if the folder lacks metadata or media files, or contains other data. detect is the
// general format detection for a list of files.
func Described(files []source.File, find func([]source.File) (*format.Format, []source.File, error)) (*format.Format, []source.File) {
	if !HasMetadata(files) {
		return nil, nil
	}
	m := format.MainMedium(files)
	if m == nil {
		return nil, nil
	}
	belongs := format.ByExt(func(name string) bool { return isMetadata(name) || format.IsSample(name) })
	f, read, err := find(files)
	if err != nil { // detect mistakes metadata.parquet for a separate dataset
		f, read, err = find(format.FilesWith(files, func(name string) bool { return !isMetadata(name) }))
	}
	if err != nil || len(format.FilesWith(read, belongs)) < len(read) {
		return nil, nil
	}
	if f != Images() {
		f = formatOf(m)
	}
	return f, format.FilesWith(files, belongs)
}

// selectImages implements Format.Select. It extends the list of found images with their caption files, and with
// images that have other common extensions.
func selectImages(_ context.Context, all, found []source.File) []source.File {
	if !format.IsCommonImage(found[0].Name) {
		return found
	}
	return withCaptions(all, format.FilesWith(all, format.ByExt(format.IsCommonImage)))
}
