package all

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Choose is Find with the Fallbacks. It also adds the captions and the metadata of a folder of
// images, audio or video. With Options.TokenType, files of no known format are tokens. So are
// .npy files without a header; opening one fails unless that option is set.
func Choose(ctx context.Context, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, read, err := choose(ctx, files, opts)
	if err != nil && !errors.Is(err, ErrUnknown) {
		return nil, nil, err
	}
	npy := format.FilesWith(files, format.ByExt(array.NPY.HasSuffix))
	if len(npy) == 0 || err == nil && !yieldsToRawNPY(f, read, opts) {
		return f, read, err
	}
	if fits, _, sniffErr := new(search).sniff(ctx, array.NPY, npy); fits || sniffErr != nil {
		return f, read, err
	}
	return array.Tokens, npy, nil
}

// yieldsToRawNPY reports whether .npy files without a header count more than the files that were found in
// the format f. They do if these are the same files, whose numbers look like text or IDX by chance. They
// also do if the user asks for tokens: Dolma lists the documents of each file in a CSV file.
func yieldsToRawNPY(f *format.Format, read []source.File, opts format.Options) bool {
	if array.NPY.HasSuffix(read[0].Name) {
		return f.Uncounted || f.ShortMagic
	}
	return opts.TokenOptions() != "" && f.Takes&format.TakesTokens == 0
}

// choose is Choose without the rule for .npy files that have no header.
func choose(ctx context.Context, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	find := func(files []source.File) (*format.Format, []source.File, error) { return Find(ctx, files, false) }
	if f, read := folder.Described(files, find); f != nil {
		return f, read, nil
	}
	named := len(files) == 1
	f, read, err := Find(ctx, files, named)
	if err != nil && !errors.Is(err, ErrUnknown) {
		return nil, nil, err
	}
	if err == nil && !namedOtherwise(f, read[0].Name) {
		if f.Select != nil {
			read = f.Select(ctx, files, read)
		}
		if read != nil {
			return f, read, nil
		}
	}
	return fallBack(format.FilesWith(files, func(name string) bool { return named || !format.IsNote(name) }), opts)
}

// namedOtherwise reports whether only its content says that a file has the format f, and its extension
// belongs to a fallback. The extension counts more then.
func namedOtherwise(f *format.Format, name string) bool {
	if f.HasSuffix(name) || f.Folder && f.HasRows(name) {
		return false
	}
	return slices.ContainsFunc(Fallbacks(), func(other *format.Format) bool { return !other.LastResort && other.HasSuffix(name) })
}

// fallBack returns the one of Fallbacks that some files have, and the files to read.
func fallBack(files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	if opts.TokenType != 0 && len(files) > 0 && len(format.FilesWith(files, array.RawTokens.HasSuffix)) == 0 {
		largest := slices.MaxFunc(files, func(a, b source.File) int { return cmp.Compare(a.Size, b.Size) })
		if !format.IsSample(largest.Name) && !text.Format.HasSuffix(largest.Name) && !folder.Zips.HasSuffix(largest.Name) {
			return array.Tokens, withExtOf(largest, files), nil
		}
	}
	if f, read := folder.Samples(files); f != nil {
		texts := format.FilesWith(files, format.ByExt(text.Format.HasSuffix))
		if 2*len(read) > len(texts) { // else they illustrate a corpus
			return f, read, nil
		}
	}
	for _, f := range Fallbacks() {
		if f.Folder {
			continue
		}
		if read := format.FilesWith(files, f.HasSuffix); len(read) > 0 {
			return f, read, nil
		}
	}
	return nil, nil, ErrUnknown
}
