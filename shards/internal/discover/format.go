package discover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Format returns the format of some files, and those that have it.
func Format(ctx context.Context, path string, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, files, err := format.Choose(ctx, files, opts)
	if errors.Is(err, format.ErrUnknown) {
		return nil, nil, fmt.Errorf("shards: %s: its format is unknown: known are %s; JSON needs objects, or a list of them; only gzip and zstd are decompressed", path, knownFormats())
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	return f, files, nil
}

// knownFormats lists the formats for an error.
func knownFormats() string {
	var names []string
	for _, f := range slices.Concat(format.All, format.Fallbacks) {
		if !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
	}
	return strings.Join(names, ", ")
}
