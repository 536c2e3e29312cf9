package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// allChunksSatisfy reports whether test returns true for the directory of every chunk. entryDir is the cache entry
// that contains the chunks.
func allChunksSatisfy(entryDir string, chunks []chunkInfo, test func(dir string) bool) bool {
	return !slices.ContainsFunc(chunks, func(c chunkInfo) bool { return !test(slashpath.Join(entryDir, c.Dir)) })
}

// warnIfCorrupt emits a warning if err indicates a corrupt file in the cache entry. The message does not name the
// file, so it is shown only once.
func (d *dataset) warnIfCorrupt(err error) {
	if errors.Is(err, cachedir.ErrDamaged) {
		d.notes.Warnf("%s: cache entry %s contains corrupt files, which will be rebuilt from the source; "+
			"unless the machine crashed recently, check the disk for errors", d.path, d.dir)
	}
}

// discard removes a chunk directory that failed cachedir.Check with checkErr, and warns if it was corrupt.
func (d *dataset) discard(ctx context.Context, dir string, checkErr error) error {
	if ctx.Err() != nil { // the check may have been interrupted
		return context.Cause(ctx)
	}
	d.warnIfCorrupt(checkErr)
	return disk.RetryWhileInUse(func() error { return cachedir.RemoveChunk(dir) }) // others may be checking it too
}

// rebuildError returns the error for a corrupt cache file that could not be rebuilt. corruptionErr describes the
// corruption, and err is the reason that rebuilding failed.
func (d *dataset) rebuildError(corruptionErr, err error) error {
	return fmt.Errorf("%s: a cache file is unreadable (%v) and could not be rebuilt: %w; "+
		"check that the source data is available and the cache directory (SHARDFEED_CACHE) is writable", d.path, corruptionErr, err)
}
