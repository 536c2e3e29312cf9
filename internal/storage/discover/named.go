package discover

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// listPath lists the files at the path name, like source.ListAll. If name is a shardfeed manifest (index.json), the
// result also includes the shards that it lists. This supports web servers, which cannot list directories.
func listPath(ctx context.Context, name string, opts Options, lost source.LostHandlers) ([]source.File, error) {
	files, err := source.ListAll(ctx, name, lost)
	if err != nil {
		return nil, explainNotFound(ctx, name, err)
	}
	if len(files) != 1 || opts.describesText() {
		return files, nil
	}
	f := files[0]
	dir, base := filepath.Split(f.Name)
	if base != manifest.Name || f.Root != f.Name {
		return files, nil
	}
	shards, err := readManifestShards(ctx, f)
	if err != nil {
		return nil, err
	}
	if len(shards) == 0 {
		return files, nil
	}
	names := make([]string, len(shards))
	for i, shard := range shards {
		names[i] = shard.Name
	}
	files, err = source.Siblings(ctx, f, names)
	if err != nil && (len(files) == 0 || !opts.Reading) { // otherwise addMissingShards handles the missing files
		return nil, fmt.Errorf("%s: the shards must be in the same directory as the file that lists them: %w", f.Name, err)
	}
	files = append(files, f)
	for i := range files {
		files[i].Name, files[i].Root = cleanPath(files[i].Name), strings.TrimSuffix(cleanPath(dir), "/")
	}
	slices.SortFunc(files, source.CompareNames)
	return files, nil
}

// readManifestShards returns the shards listed in f, or nil if f is not a shardfeed manifest.
func readManifestShards(ctx context.Context, f source.File) ([]manifest.Shard, error) {
	if head, err := format.Head(ctx, f); err != nil || !bytes.Contains(head, []byte(`"schema"`)) {
		return nil, err
	}
	text, err := filelist.ReadSmall(ctx, f)
	if err != nil {
		return nil, err
	}
	if m, err := manifest.Parse(f.Name, text); err == nil {
		return m.Shards, nil
	}
	return nil, nil
}
