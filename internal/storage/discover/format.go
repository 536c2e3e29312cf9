package discover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// DetectFormat determines the data format of files, and returns it with the subset of files in that format. path is
// used in error messages.
func DetectFormat(ctx context.Context, notes note.Sink, path string, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, read, err := all.Choose(ctx, notes, files, opts)
	if errors.Is(err, all.ErrUnknown) {
		if photos := format.FilterByName(files, format.IsHEIC); photos != nil {
			name := format.SummarizeNames(photos[0].Name, len(photos))
			return nil, nil, format.Mark(fmt.Errorf("shards: %s: %s", name, format.HEICAdvice), all.ErrUnknown)
		}
		if cause := all.FindTruncated(ctx, files); cause != nil {
			return nil, nil, format.Mark(fmt.Errorf("shards: %w", cause), all.ErrUnknown)
		}
		const message = "shards: %s: the file format is unknown; " +
			"supported formats are %s (JSON must contain objects or a list of objects, " +
			"and only gzip and zstd compression is supported)"
		err := fmt.Errorf(message, path, strings.Join(all.Names(), ", "))
		if len(files) > 0 && looksLikeText(ctx, files[max(0, slices.IndexFunc(files, isData))]) {
			err = fmt.Errorf("%w; %s", err, textAdvice)
		}
		return nil, nil, format.Mark(err, all.ErrUnknown)
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	if opts.Format == "" && len(read) > 0 {
		f = recognizeText(ctx, notes, f, read)
	}
	return f, read, nil
}

// detectFormat calls DetectFormat on the selected files. If their format is unknown, it looks for a likely cause to
// report: another library's unsupported layout, or empty files.
func (s *search) detectFormat(ctx context.Context, selected []source.File) (*format.Format, []source.File, error) {
	f, read, err := DetectFormat(ctx, s.Notes, s.path, selected, s.Format)
	if !errors.Is(err, all.ErrUnknown) {
		return f, read, err
	}
	if foreign := s.findForeignFiles(ctx, selected); foreign.kind != nil && s.isDir {
		return nil, nil, foreign.unsupportedError(s.path)
	}
	warnEmptyFiles(s.Notes, selected)
	return nil, nil, err
}

const textAdvice = `to read a table, set Options.Format to "csv"; ` +
	`to read plain text with one row per line, set Options.Format to "text" and specify the files by name or pattern, ` +
	"or rename the file so that it ends in .txt, .txt.gz or .txt.zst"

// recognizeText returns the text format if files, which were detected as format f, are text files with the extension of
// headerless audio, such as WikiText's wiki.train.raw. Otherwise it returns f.
func recognizeText(ctx context.Context, notes note.Sink, f *format.Format, files []source.File) *format.Format {
	isRaw := f.Folder && !slices.ContainsFunc(files, func(file source.File) bool { return format.Ext(file.Name) != ".raw" })
	if !isRaw && !f.Unparsed {
		return f
	}
	head, err := format.Head(ctx, files[0])
	if err != nil { // runSearch reports a storage failure
		return f
	}
	hasWords := bytes.ContainsAny(head, " \n") && !bytes.ContainsRune(head, 0x7f) // silence in 8-bit audio may be printable
	if isRaw && hasWords && !files[0].IsMember() && looksLikeText(ctx, files[0]) {
		notes.Correct(correction.RawText)
		return text.Format
	}
	if !isRaw && csv.WasMistakenForTable(head) {
		notes.Correct(correction.SpecialTokens)
	}
	return f
}

// looksLikeText reports whether a file begins with printable UTF-8.
func looksLikeText(ctx context.Context, f source.File) bool {
	head, err := format.Head(ctx, f) // runSearch reports a storage failure
	if err != nil || len(head) == 0 {
		return false
	}
	head = format.DecodeBytes(head)
	firstBinary := bytes.IndexFunc(head, func(r rune) bool {
		return r == utf8.RuneError || r < ' ' && !strings.ContainsRune("\t\n\f\r", r)
	})
	return firstBinary < 0 || !utf8.FullRune(head[firstBinary:]) // the head may end inside a character
}
