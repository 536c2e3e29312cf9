package filecopy

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Options describes how a dataset is about to be read.
type Options struct {
	Cache     string
	CacheSize int64
	Tokens    int // see shards.Options.Tokens

	IsStreaming, IsIndexing bool
}

// Use returns a context that reads the files found at path from local copies, if they are on a mounted bucket that
// would otherwise download them repeatedly. Call release when the copies are no longer needed.
func Use(ctx context.Context, path string, found *discover.Found, o Options) (_ context.Context, release func()) {
	release = func() {}
	first := found.FirstFileName()
	if !source.MountOf(ctx, first).Copy {
		return ctx, release
	}
	listed, kind := found.Files, found.Format
	if x := found.Index; x != nil && x.NumListed() > 0 {
		listed, kind = []source.File{x.File}, all.Lookup(x.Format)
	}
	hasUnknownTime := source.HasUnknownTime(ctx, first)
	mapsTokens := o.Tokens > 0 && hasUnknownTime // if modification times are known, tokens are decoded into the cache instead
	if !mapsTokens && !readsRepeatedly(found, kind, o.IsIndexing) {
		return ctx, release
	}
	entry := New(redact.Path(path), listed, o.Cache, o.CacheSize)
	if entry == nil {
		return ctx, release
	}
	if o.IsStreaming { // a stream reads each byte once, so it only uses existing copies
		if !hasUnknownTime {
			ctx = source.WithMountCopies(ctx, entry.Open)
		}
		return ctx, release
	}
	if hasUnknownTime { // only the ranks that run at the same time may share these copies
		entry.RemoveIfUnused()
	}
	var bytes int64
	for _, size := range found.FileSizes() {
		bytes += size
	}
	if open := entry.CopyOnDemand(ctx, bytes); open != nil {
		ctx = source.WithMountCopies(ctx, open)
	}
	return ctx, func() { entry.Close() }
}

// readsRepeatedly reports whether the dataset's files will be read more than once or at random offsets. fileFormat is
// nil for Arrow files that are memory-mapped directly.
func readsRepeatedly(found *discover.Found, fileFormat *format.Format, isIndexing bool) bool {
	if found.Shards != nil {
		return true
	}
	if fileFormat == nil || fileFormat.Folder {
		return false
	}
	return fileFormat.Refs || isIndexing // indexing reads the files again to compute their checksums
}
