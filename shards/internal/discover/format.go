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
	f, files, err := all.Choose(ctx, files, opts)
	if errors.Is(err, all.ErrUnknown) {
		return nil, nil, fmt.Errorf("shards: %s: its format is unknown: known are %s; JSON needs objects, or a list of them; only gzip and zstd are decompressed", path, strings.Join(all.Names(), ", "))
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	return f, files, nil
}
