package cache

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// companionFingerprint returns the sizes and modification times of the local files that accompany the data files (see
// format.Format.Companions), or "" if there are none. These files affect the decoded rows, but do not appear in the
// file listing.
func (in input) companionFingerprint(ctx context.Context) (string, error) {
	if in.format.Companions == nil || in.isRemote() {
		return "", nil
	}
	isListed := make(map[string]bool, len(in.files))
	for _, f := range in.files {
		isListed[f.Name] = true
	}
	versions := make([]string, len(in.files))
	err := inflight.FromContext(ctx).For(ctx, len(versions), 1, func(ctx context.Context, i int) error {
		for _, name := range in.format.Companions(in.files[i].Name) {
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
