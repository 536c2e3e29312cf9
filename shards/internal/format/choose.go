package format

import (
	"context"
	"errors"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Fallbacks are the formats of files that often lie beside a data set without belonging to it.
// They are read only if no format of All fits.
var Fallbacks = []*Format{&audio, &video, &rareImages, &rawTokens, &zips, &texts}

// Choose is Find with the Fallbacks. It also adds the captions and the metadata of a folder of
// images, audio or video. With Options.TokenType, files of no known format are tokens.
func Choose(ctx context.Context, files []source.File, opts Options) (*Format, []source.File, error) {
	one := len(files) == 1
	if f, read := describedFolder(ctx, files); f != nil {
		return f, read, nil
	}
	f, read, err := Find(ctx, files, one)
	if err != nil && !errors.Is(err, ErrUnknown) {
		return nil, nil, err
	}
	if f == &images {
		if found := filesWith(files, byEnding(isCommonImage)); len(found) > 0 && isCommonImage(read[0].Name) {
			return f, withCaptions(files, found), nil
		}
	}
	if f == &tables && mostlyProse(ctx, read) {
		err = ErrUnknown
	}
	// If only the content told the format, a known ending counts more.
	if err == nil && (f.named(read[0].Name) || !slices.ContainsFunc(Fallbacks, func(f *Format) bool { return f != &texts && f.named(read[0].Name) })) {
		return f, read, nil
	}
	files = filesWith(files, func(name string) bool { return one || !isNote(name) })
	if opts.TokenType != 0 && len(files) > 0 && !slices.ContainsFunc(files, func(f source.File) bool { return rawTokens.named(f.Name) }) {
		largest := slices.MaxFunc(files, func(a, b source.File) int { return int(a.Size - b.Size) })
		if mediumOf(largest.Name) == nil && !texts.named(largest.Name) && !zips.named(largest.Name) {
			return &tokens, filesWith(files, func(name string) bool { return path.Ext(bare(name)) == path.Ext(bare(largest.Name)) }), nil
		}
	}
	if m := mainMedium(files); m != nil {
		read = withCaptions(files, filesWith(files, byEnding(m.has)))
		if 2*len(read) > len(filesWith(files, byEnding(texts.named))) { // else they illustrate a corpus
			return m.format(), read, nil
		}
	}
	for _, f := range []*Format{&rawTokens, &zips, &texts, &otherJSON} {
		if read := filesWith(files, f.named); len(read) > 0 {
			return f, read, nil
		}
	}
	return nil, nil, ErrUnknown
}

// mostlyProse reports whether most of the first files are text, and no tables. Among many short
// texts, one may look like a table.
func mostlyProse(ctx context.Context, files []source.File) bool {
	files, prose := files[:min(len(files), 10)], 0
	for _, f := range files {
		if head, err := Head(ctx, f); err == nil && len(head) > 0 && texts.named(f.Name) && !tables.Is(head) {
			prose++
		}
	}
	return 2*prose > len(files)
}

// describedFolder returns the format and the files of a folder with metadata files. The format
// is nil if the folder lacks these or the media files, or has other data.
func describedFolder(ctx context.Context, files []source.File) (*Format, []source.File) {
	if len(filesWith(files, isMetadata)) == 0 {
		return nil, nil
	}
	m := mainMedium(files)
	if m == nil {
		return nil, nil
	}
	belongs := byEnding(func(name string) bool { return isMetadata(name) || mediumOf(name) != nil })
	f, read, err := Find(ctx, files, false)
	if err != nil { // Find doesn't take metadata.parquet for a part of a folder
		f, read, err = Find(ctx, filesWith(files, func(name string) bool { return !isMetadata(name) }), false)
	}
	if err != nil || len(filesWith(read, belongs)) < len(read) {
		return nil, nil
	}
	if f != &images {
		f = m.format()
	}
	return f, filesWith(files, belongs)
}

// filesWith returns the files whose names pass a test. The result may share their memory.
func filesWith(files []source.File, test func(name string) bool) []source.File {
	return source.Filter(files, func(f *source.File) bool { return test(f.Name) })
}
