package folder

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// DetectMedia finds the most common media type (images, audio or video) among files. It returns the format for that
// type, and the matching files with their captions. The format is nil if there are no media files.
func DetectMedia(files []source.File) (*format.Format, []source.File) {
	m := format.MainMediaType(files)
	if m == nil {
		return nil, nil
	}
	return formatForMedium(m), addCaptionFiles(files, format.FilterByName(files, format.MemoizeByExt(m.Matches)))
}

// DetectWithMetadata returns the format and the files to read for a media folder that has metadata files, such as
// metadata.csv. The format is nil if the folder lacks metadata or media files, or contains other data. detect is the
// general format detection for a list of files.
func DetectWithMetadata(files []source.File, detect func([]source.File) (*format.Format, []source.File, error)) (*format.Format, []source.File) {
	if !HasMetadata(files) {
		return nil, nil
	}
	m := format.MainMediaType(files)
	if m == nil {
		return nil, nil
	}
	belongs := format.MemoizeByExt(func(name string) bool { return isMetadata(name) || format.IsMediaFile(name) })
	f, read, err := detect(files)
	if err != nil { // detect mistakes metadata.parquet for a separate dataset
		f, read, err = detect(format.FilterByName(files, func(name string) bool { return !isMetadata(name) }))
	}
	if err != nil || len(format.FilterByName(read, belongs)) < len(read) {
		return nil, nil
	}
	if f != Images() {
		f = formatForMedium(m)
	}
	return f, format.FilterByName(files, belongs)
}

// selectImages implements Format.Select. It extends the list of found images with their caption files, and with
// images that have other common extensions.
func selectImages(_ context.Context, all, found []source.File) []source.File {
	if !format.IsCommonImage(found[0].Name) {
		return found
	}
	return addCaptionFiles(all, format.FilterByName(all, format.MemoizeByExt(format.IsCommonImage)))
}
