package discover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// DetectFormat determines the data format of files, and returns it with the subset of files in that format. path is
// used in error messages.
func DetectFormat(ctx context.Context, path string, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, read, err := all.Choose(ctx, files, opts)
	if errors.Is(err, all.ErrUnknown) {
		if photos := format.FilterByName(files, format.IsHEIC); photos != nil {
			name := format.SummarizeNames(photos[0].Name, len(photos))
			return nil, nil, format.Mark(fmt.Errorf("shards: %s: %s", name, format.HEICAdvice), all.ErrUnknown)
		}
		if cause := all.FindTruncated(ctx, files); cause != nil {
			return nil, nil, format.Mark(fmt.Errorf("shards: %w", cause), all.ErrUnknown)
		}
		const text = "shards: %s: the file format is unknown; " +
			"supported formats are %s (JSON must contain objects or a list of objects, " +
			"and only gzip and zstd compression is supported)"
		err := fmt.Errorf(text, path, strings.Join(all.Names(), ", "))
		if len(files) > 0 && looksLikeText(ctx, files[max(0, slices.IndexFunc(files, isData))]) {
			err = fmt.Errorf("%w; %s", err, textAdvice)
		}
		return nil, nil, format.Mark(err, all.ErrUnknown)
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	return f, read, nil
}

// detectFormat calls DetectFormat on the selected files. If their format is unknown, it looks for a likely cause to
// report: another library's unsupported layout, or empty files.
func (s *search) detectFormat(ctx context.Context, selected []source.File) (*format.Format, []source.File, error) {
	f, read, err := DetectFormat(ctx, s.path, selected, s.Format)
	if !errors.Is(err, all.ErrUnknown) {
		return f, read, err
	}
	if foreign := s.findForeignFiles(ctx, selected); foreign.kind != nil && s.isDir {
		return nil, nil, foreign.unsupportedError(s.path)
	}
	warnEmptyFiles(ctx, selected)
	return nil, nil, err
}

const textAdvice = `to read plain text with one row per line, set Options.Format to "text" and specify the files by name or pattern, ` +
	"or rename the file so that it ends in .txt, .txt.gz or .txt.zst"

// warnRawTextFile warns if f is a text file with the extension .raw, such as WikiText's wiki.train.raw. Files with
// that extension are read as headerless audio.
func warnRawTextFile(ctx context.Context, f source.File) {
	if format.Ext(f.Name) == ".raw" && looksLikeText(ctx, f) {
		format.Warn(ctx, fmt.Sprintf("%s: the file looks like text, but is read as audio because of its extension; %s", f.Name, textAdvice))
	}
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
