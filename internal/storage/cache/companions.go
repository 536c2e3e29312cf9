package cache

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// companionFingerprint returns the sizes and modification times of the files that accompany the data files (see
// format.Format.Companions), or "" if there are none. These files affect the decoded rows, but do not appear in the
// file listing.
func (in input) companionFingerprint(ctx context.Context) (string, error) {
	if in.format.Companions == nil || in.isRemote() && !in.format.ChecksRemoteCompanions {
		return "", nil
	}
	isListed := make(map[string]bool, len(in.files))
	for _, f := range in.files {
		isListed[f.Name] = true
	}
	versions := make([]string, len(in.files))
	concurrency := 1
	if in.isRemote() {
		concurrency = parallel.Requests
	}
	err := inflight.FromContext(ctx).For(ctx, len(versions), concurrency, func(ctx context.Context, i int) error {
		names := in.format.Companions(in.files[i].Name)
		if in.isRemote() {
			if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return isListed[name] }) {
				return nil
			}
			companion, err := source.FirstRemoteSibling(ctx, in.files[i], names)
			if errors.Is(err, fs.ErrNotExist) { // the format's reader explains that
				return nil
			}
			versions[i] = fmt.Sprintln(i, companion.Size, companion.Tag)
			return err
		}
		for _, name := range names {
			if isListed[name] || source.LacksCompanion(ctx, in.files[i], filepath.Base(name)) {
				continue
			}
			if companion, err := source.Sibling(ctx, in.files[i], filepath.Base(name)); err == nil {
				versions[i] += fmt.Sprintln(i, companion.Size, companion.Tag)
			} else if fault.IsStorageFailure(err) { // other errors are left to the format's reader
				return err
			}
		}
		return nil
	})
	return strings.Join(versions, ""), err
}
