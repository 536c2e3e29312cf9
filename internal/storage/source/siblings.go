package source

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// Siblings calls Sibling for each of the file names listed in a manifest file. Like List, it caches the results for
// remote files, and returns the cached results if the server is unreachable.
//
// If any files are missing, it returns the files that exist, along with the error for the first missing one.
func Siblings(ctx context.Context, manifest File, names []string) ([]File, error) {
	cachePath := ""
	if IsRemote(manifest.Name) {
		cachePath = listingsPath(ctx, digest(identity(manifest.Name), manifest.Version(), digest(names...))+".list")
	}
	cached := loadListing(cachePath, []string{manifest.Name})
	if cached != nil {
		ctx = remote.WithFallback(ctx)
	}
	files := make([]File, len(names))
	missing := make([]error, len(names))
	err := parallel.For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) (err error) {
		files[i], err = Sibling(ctx, manifest, names[i])
		if errors.Is(err, fs.ErrNotExist) {
			missing[i], files[i], err = err, File{}, nil
		}
		return err
	})
	if first := cmp.Or(missing...); err == nil && first != nil {
		return slices.DeleteFunc(files, func(f File) bool { return f.Name == "" }), first
	}
	if err == nil {
		storeListing(cachePath, [][]File{files})
		return files, nil
	}
	if cached == nil || len(cached[0]) != len(names) || !remote.IsUnreachable(err) {
		return nil, err
	}
	unsigned, _, _ := strings.Cut(manifest.address, "?")
	dir, _ := path.Split(unsigned)
	for i, f := range cached[0] {
		f.listing = manifest.listing
		if web.IsURL(f.Name) {
			f.address = dir + names[i] + manifest.address[len(unsigned):]
		}
		files[i] = f
	}
	return files, nil
}
