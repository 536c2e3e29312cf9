package discover

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Format returns the format of some files, and those that have it.
func Format(ctx context.Context, path string, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, read, err := all.Choose(ctx, files, opts)
	if errors.Is(err, all.ErrUnknown) {
		if cause := all.FindTruncated(ctx, files); cause != nil {
			return nil, nil, format.Mark(fmt.Errorf("shards: %w", cause), all.ErrUnknown)
		}
		const text = "shards: %s: the file format is unknown; " +
			"supported formats are %s (JSON must contain objects or a list of objects, " +
			"and only gzip and zstd compression is supported)"
		return nil, nil, format.Mark(fmt.Errorf(text, path, strings.Join(all.Names(), ", ")), all.ErrUnknown)
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	return f, read, nil
}

// formatOf is Format for the files of the chosen splits. If their format is unknown, it says what it can about them.
func (s *search) formatOf(ctx context.Context, chosen []source.File) (*format.Format, []source.File, error) {
	f, read, err := Format(ctx, s.path, chosen, s.Format)
	if !errors.Is(err, all.ErrUnknown) {
		return f, read, err
	}
	if foreign := s.foreignAmong(ctx, chosen); foreign.kind != nil && s.dir {
		return nil, nil, foreign.refusal(s.path)
	}
	warnOfEmptied(ctx, chosen)
	return nil, nil, err
}
