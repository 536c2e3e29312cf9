package storage

import (
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/filecopy"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// joinRunIfModTimeUnknown reports whether the dataset is on a mount that does not provide real modification times. A
// file may then have changed unnoticed, so o is configured to share cached rows only with the processes that
// have the dataset open at the same time. Call leave when the table is closed.
func (o *Options) joinRunIfModTimeUnknown(path string, found *discover.Found) (isUnknown bool, leave func()) {
	if !source.HasUnknownTime(o.Context, found.FirstFileName()) {
		return false, func() {}
	}
	o.run, leave = cachedir.JoinRun(o.Cache, o.CacheSize, cachedir.Absolute(path))
	return true, leave
}

// useBucketCopies applies filecopy.Use to o.Context.
func (o *Options) useBucketCopies(path string, found *discover.Found, mode openMode) (release func()) {
	o.Context, release = filecopy.Use(o.Context, path, found, filecopy.Options{
		Cache: o.Cache, CacheSize: o.CacheSize, Tokens: o.Tokens, IsStreaming: mode == forStream, IsIndexing: mode == forIndex,
	})
	return release
}
