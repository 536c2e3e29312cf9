package storage

import (
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/cache/filecopy"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// joinRunIfModTimeUnknown reports whether the dataset is on a mount that does not provide real modification times. A
// file may then have changed unnoticed, so o is configured to share cached rows only with the processes that
// have the dataset open at the same time. Call leave when the table is closed.
func (o *Options) joinRunIfModTimeUnknown(path string, found *discover.Found) (isUnknown bool, leave func()) {
	if !source.HasUnknownTime(o.Context, firstFileName(found)) {
		return false, func() {}
	}
	o.run, leave = cachedir.JoinRun(o.Cache, o.CacheSize, cachedir.Absolute(path))
	return true, leave
}

// firstFileName returns the name of the dataset's first file, or "" if it has no files.
func firstFileName(found *discover.Found) string {
	if x := found.Index; x != nil && x.NumListed() > 0 {
		return x.Located.Dir() + x.Files.Names[0]
	}
	if len(found.Files) > 0 {
		return found.Files[0].Name
	}
	return ""
}

// useBucketCopies configures o.Context to read the dataset from local copies, if it is on a mounted bucket that would
// otherwise download the files repeatedly. Call release when the copies are no longer needed.
func (o *Options) useBucketCopies(path string, found *discover.Found, mode openMode) (release func()) {
	release = func() {}
	first := firstFileName(found)
	if !source.MountOf(o.Context, first).Copy {
		return release
	}
	listed, kind := found.Files, found.Format
	if x := found.Index; x != nil && x.NumListed() > 0 {
		listed, kind = []source.File{x.File}, all.Lookup(x.Format)
	}
	hasUnknownTime := source.HasUnknownTime(o.Context, first)
	mapsTokens := o.Tokens > 0 && hasUnknownTime // if modification times are known, tokens are decoded into the cache instead
	if !mapsTokens && !readsRepeatedly(found, kind, mode) {
		return release
	}
	entry := filecopy.New(redact.Path(path), listed, o.Cache, o.CacheSize)
	if entry == nil {
		return release
	}
	if mode == forStream { // a stream reads each byte once, so it only uses existing copies
		if !hasUnknownTime {
			o.Context = source.WithMountCopies(o.Context, entry.Open)
		}
		return release
	}
	if hasUnknownTime { // only the ranks that run at the same time may share these copies
		entry.RemoveIfUnused()
	}
	var bytes int64
	for _, size := range listFiles(found) {
		bytes += size
	}
	if open := entry.CopyOnDemand(o.Context, bytes); open != nil {
		o.Context = source.WithMountCopies(o.Context, open)
	}
	return func() { entry.Close() }
}

// readsRepeatedly reports whether the dataset's files will be read more than once or at random offsets. fileFormat is
// nil for Arrow files that are memory-mapped directly.
func readsRepeatedly(found *discover.Found, fileFormat *format.Format, mode openMode) bool {
	if found.Shards != nil {
		return true
	}
	if fileFormat == nil || fileFormat.Folder {
		return false
	}
	return fileFormat.Refs || mode == forIndex // indexing reads the files again to compute their checksums
}
