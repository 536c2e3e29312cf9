package cache

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// companionFingerprint returns the sizes and modification times of the local metadata files that accompany the data
// files (see format.Format.Companion), or "" if there are none. These files affect the decoded rows, but do not
// appear in the file listing.
func (in input) companionFingerprint(ctx context.Context) (string, error) {
	if in.format.Companion == nil || in.isRemote() {
		return "", nil
	}
	requests := inflight.FromContext(ctx)
	versions := make([]string, len(in.files))
	err := requests.For(ctx, len(versions), 1, func(ctx context.Context, i int) error {
		companion := in.format.Companion(in.files[i].Name)
		if source.LacksCompanion(ctx, in.files[i], filepath.Base(companion)) {
			return nil
		}
		// errors are left to the format's reader
		if info, err := requests.Stat(ctx, companion); err == nil {
			versions[i] = fmt.Sprintln(i, info.Size(), info.ModTime().UnixNano())
		}
		return nil
	})
	return strings.Join(versions, ""), err
}
