package all

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Choose detects the format of files, and returns it with the files to read. Unlike Find, it also considers the
// Fallbacks, and includes the captions and metadata of an image, audio or video folder. opts.Format overrides the
// detection.
//
// If opts.TokenType is set, files of unknown format are treated as token files. Headerless .npy files are treated as
// token files even without that option, but opening them then fails.
func Choose(ctx context.Context, notes note.Sink, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	if len(files) > 0 && files[0].IsMember() {
		if f, read := folder.DetectInArchive(files); f != nil {
			return f, read, nil
		}
		return nil, nil, ErrUnknown
	}
	if opts.Format != "" {
		return chooseExplicit(ctx, notes, files, opts)
	}
	if f, read := chooseBesideSubmissions(ctx, notes, files, opts); f != nil {
		return f, read, nil
	}
	f, read, err := choose(ctx, files, opts)
	if err != nil && !errors.Is(err, ErrUnknown) {
		return nil, nil, err
	}
	npy := format.FilterByName(files, format.MemoizeByExt(array.NPY.HasSuffix))
	if len(npy) == 0 && err != nil {
		return nil, nil, cmp.Or(rejectWorkbook(ctx, files), err)
	}
	if len(npy) == 0 || err == nil && !prefersRawNPY(f, read, opts) {
		return f, read, err
	}
	if fits, _, sniffErr := new(detector).sniff(ctx, array.NPY, npy); fits || sniffErr != nil {
		return f, read, err
	}
	return array.Tokens, npy, nil
}

// IsSubmission reports whether a file is named like the template for a competition's answers, such as sampleSubmission.csv.
func IsSubmission(name string) bool {
	return slices.ContainsFunc(splitname.Words(path.Base(name)), func(word string) bool { return strings.HasSuffix(word, "submission") })
}

// chooseBesideSubmissions is like Choose for a competition whose data has another format than its submissions. Otherwise it
// returns nil. A file such as forum_submission.csv may be data, so the files must also show that they are a competition's.
func chooseBesideSubmissions(ctx context.Context, notes note.Sink, files []source.File, opts format.Options) (*format.Format, []source.File) {
	i := slices.IndexFunc(files, func(file source.File) bool {
		return strings.Contains(file.Name, "ubmission") && IsSubmission(file.Name)
	})
	if i < 0 || format.IsMediaFile(files[i].Name) {
		return nil, nil
	}
	f, read, err := Choose(ctx, notes, format.FilterByName(files, func(name string) bool { return format.IsMediaFile(name) || !IsSubmission(name) }), opts)
	if err != nil || f.HasSuffix(files[i].Name) { // the caller reports the error
		return nil, nil
	}
	isTemplate := strings.Contains(strings.ToLower(path.Base(files[i].Name)), "sample") && !f.Unparsed
	if !isTemplate && !slices.ContainsFunc(read, func(file source.File) bool { return splitname.HasAny(file.Below()) }) {
		return nil, nil
	} else if slices.Contains(Fallbacks(), f) {
		notes.Correct(correction.SampleSubmission)
	}
	return f, read
}

// rejectWorkbook returns an error if the first of files that is named like a spreadsheet workbook is binary.
func rejectWorkbook(ctx context.Context, files []source.File) error {
	i := slices.IndexFunc(files, func(file source.File) bool { return format.HasWorkbookSuffix(file.Name) })
	if i < 0 {
		return nil
	}
	if head, err := format.Head(ctx, files[i]); err != nil || !looksBinary(head) {
		return err
	}
	return fmt.Errorf("%s: %w", files[i].Name, format.ErrWorkbook)
}

// prefersRawNPY reports whether headerless .npy files should be read instead of matched, the files that were detected
// as format f. That is the case if matched are the .npy files themselves, and only happen to look like text or IDX.
// It is also the case if opts asks for tokens, because Dolma stores a CSV list of documents next to each token file.
func prefersRawNPY(f *format.Format, matched []source.File, opts format.Options) bool {
	if array.NPY.HasSuffix(matched[0].Name) {
		return f.Uncounted || f.ShortMagic
	}
	return opts.TokenOptions() != "" && f.Takes&format.TakesTokens == 0
}

// choose implements Choose, except for the special handling of headerless .npy files.
func choose(ctx context.Context, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	find := func(files []source.File) (*format.Format, []source.File, error) { return Find(ctx, files, false) }
	if f, read := folder.DetectWithMetadata(files, find); f != nil {
		return f, read, nil
	}
	named := len(files) == 1
	f, read, err := Find(ctx, files, named)
	if err != nil && !errors.Is(err, ErrUnknown) {
		return nil, nil, err
	}
	if err == nil && !hasFallbackExtension(f, read[0].Name) {
		if f.Select != nil {
			read = f.Select(ctx, files, read)
		}
		if read != nil {
			return f, read, nil
		}
	}
	return chooseFallback(format.FilterByName(files, func(name string) bool { return named || !format.IsAuxiliary(name) }), opts)
}

// hasFallbackExtension reports whether the named file, which was detected as format f, has the extension of a
// fallback format and not of f. In that case the extension takes precedence over the content.
func hasFallbackExtension(f *format.Format, name string) bool {
	if f.HasSuffix(name) || f.Folder && f.HasRows(name) {
		return false
	}
	return slices.ContainsFunc(Fallbacks(), func(other *format.Format) bool { return !other.LastResort && other.HasSuffix(name) })
}

// chooseFallback returns the fallback format that matches files, and the files to read. It returns ErrUnknown if none
// matches.
func chooseFallback(files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	if opts.TokenType != 0 && len(files) > 0 && len(format.FilterByName(files, array.RawTokens.HasSuffix)) == 0 {
		largest := slices.MaxFunc(files, func(a, b source.File) int { return cmp.Compare(a.Size, b.Size) })
		if !format.IsMediaFile(largest.Name) && !text.Format.HasSuffix(largest.Name) && !folder.Zips.HasSuffix(largest.Name) {
			return array.Tokens, filterBySameExt(largest, files), nil
		}
	}
	if f, read := folder.DetectMedia(files); f != nil {
		texts := format.FilterByName(files, format.MemoizeByExt(text.Format.HasSuffix))
		if 2*len(read) > len(texts) { // otherwise the media files merely illustrate a text corpus
			return f, read, nil
		}
	}
	for _, f := range Fallbacks() {
		if f.Folder {
			continue
		}
		if read := format.FilterByName(files, f.HasSuffix); len(read) > 0 {
			return f, read, nil
		}
	}
	return nil, nil, ErrUnknown
}
