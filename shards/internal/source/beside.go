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
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
	"github.com/shardfeed/shardfeed/shards/internal/source/web"
)

// Siblings calls Sibling for each of the file names listed in a manifest file. Like List, it caches the results for
// remote files, and returns the cached results if the server is unreachable.
//
// If any files are missing, it returns the files that exist, along with the error for the first missing one.
func BesideAll(ctx context.Context, list File, names []string) ([]File, error) {
	stored := ""
	if IsRemote(list.Name) {
		stored = storedAt(ctx, digest(identity(list.Name), list.Version(), digest(names...))+".list")
	}
	before := loadListing(stored, []string{list.Name})
	if before != nil {
		ctx = remote.WithFallback(ctx)
	}
	files := make([]File, len(names))
	missing := make([]error, len(names))
	err := parallel.For(ctx, len(names), parallel.Requests, func(ctx context.Context, i int) (err error) {
		files[i], err = Beside(ctx, list, names[i])
		if errors.Is(err, fs.ErrNotExist) {
			missing[i], files[i], err = err, File{}, nil
		}
		return err
	})
	if first := cmp.Or(missing...); err == nil && first != nil {
		return slices.DeleteFunc(files, func(f File) bool { return f.Name == "" }), first
	}
	if err == nil {
		storeListing(stored, [][]File{files})
		return files, nil
	}
	if before == nil || len(before[0]) != len(names) || !remote.Unreachable(err) {
		return nil, err
	}
	unsigned, _, _ := strings.Cut(list.address, "?")
	dir, _ := path.Split(unsigned)
	for i, f := range before[0] {
		f.listing = list.listing
		if web.IsURL(f.Name) {
			f.address = dir + names[i] + list.address[len(unsigned):]
		}
		files[i] = f
	}
	return files, nil
}
