package folder

import (
	"context"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Samples returns the format for the medium with the most files, and these files with their captions.
// The format is nil if there are no images, audio or video.
func Samples(files []source.File) (*format.Format, []source.File) {
	m := format.MainMedium(files)
	if m == nil {
		return nil, nil
	}
	return formatOf(m), withCaptions(files, format.FilesWith(files, format.ByExt(m.Has)))
}

// Described returns the format and the files of a folder with metadata files. The format is nil if
// the folder lacks these or the samples, or has other data. find returns the format of some files.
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
	if err != nil { // find takes metadata.parquet for a data set of its own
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

// selectImages implements Format.Select. It adds the captions, and images with other common extensions.
func selectImages(_ context.Context, all, found []source.File) []source.File {
	if !format.IsCommonImage(found[0].Name) {
		return found
	}
	return withCaptions(all, format.FilesWith(all, format.ByExt(format.IsCommonImage)))
}
