package cache

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
)

// allChunks reports whether test is true of the directories of some chunks of an entry.
func allChunks(entry string, chunks []chunkInfo, test func(dir string) bool) bool {
	return !slices.ContainsFunc(chunks, func(c chunkInfo) bool { return !test(filepath.Join(entry, c.Dir)) })
}

// warnDamaged warns if err says that a file of the entry is damaged. The warning is the same for all files.
func (d *dataset) warnDamaged(err error) {
	if errors.Is(err, cachedir.ErrDamaged) {
		d.warn([]string{fmt.Sprintf("%s: cache entry %s contains corrupt files, which will be rebuilt from the source; "+
			"unless the machine crashed recently, check the disk for errors", d.path, d.dir)})
	}
}

// discard removes what is left of a directory that cachedir.Check has refused with an error.
func (d *dataset) discard(ctx context.Context, dir string, checkErr error) error {
	if ctx.Err() != nil { // the check may have been interrupted
		return context.Cause(ctx)
	}
	d.warnDamaged(checkErr)
	return cachedir.RemoveChunk(dir)
}

// unrepaired returns the error for a damaged file whose rows could not be decoded again.
func (d *dataset) unrepaired(damage, err error) error {
	return fmt.Errorf("%s: a cache file is unreadable (%v) and could not be rebuilt: %w; "+
		"check that the source data is available and the cache directory (SHARDFEED_CACHE) is writable", d.path, damage, err)
}
