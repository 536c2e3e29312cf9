package shards

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/filecopy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// warnOfUnknownTime reports whether the files are on a mount that doesn't show when they change, and warns if so.
func warnOfUnknownTime(ctx context.Context, found *discover.Found, warn func(string)) bool {
	first := firstFileOf(found)
	if !source.HasUnknownTime(ctx, first) {
		return false
	}
	warn(first + ": cached rows may be stale because the mount does not seem to report real modification times; " +
		"remount with rclone's --use-server-modtime option, " +
		"or clear the cache whenever the files change (shardfeed cache --remove --all)")
	return true
}

// firstFileOf returns the name of a data set's first file, which stands for the mount of all, or "".
func firstFileOf(found *discover.Found) string {
	if x := found.Index; x != nil && x.Listed() > 0 {
		return x.Located.Dir() + x.Files.Names[0]
	}
	if len(found.Files) > 0 {
		return found.Files[0].Name
	}
	return ""
}

// useBucketCopies prepares the context to read files from copies, if a bucket mount would otherwise fetch them many times.
func (o *Options) useBucketCopies(path string, found *discover.Found, use purpose) (release func()) {
	release = func() {}
	first := firstFileOf(found)
	if !source.MountOf(o.Context, first).Copy {
		return release
	}
	listed, kind := found.Files, found.Format
	if x := found.Index; x != nil && x.Listed() > 0 {
		listed, kind = []source.File{x.File}, all.Named(x.Format)
	}
	hasUnknownTime := source.HasUnknownTime(o.Context, first)
	mapsTokens := o.Tokens > 0 && hasUnknownTime // with a known time, they are decoded into the cache instead
	if !mapsTokens && !readsRepeatedly(found, kind, use) {
		return release
	}
	entry := filecopy.New(redact.Path(path), listed, o.Cache, o.CacheSize)
	if entry == nil {
		return release
	}
	if use == forStream { // it needs each byte once, so it makes no copies itself
		if !hasUnknownTime {
			o.Context = source.WithCopies(o.Context, entry.Open)
		}
		return release
	}
	if hasUnknownTime { // only the ranks that run at the same time may share these copies
		entry.RemoveIfUnused()
	}
	var bytes int64
	for _, size := range filesOf(found) {
		bytes += size
	}
	if open := entry.OnDemand(o.Context, bytes); open != nil {
		o.Context = source.WithCopies(o.Context, open)
	}
	return func() { entry.Close() }
}

// readsRepeatedly reports whether the files of a data set are read more than once, or at random places.
// kind is their format, or nil for Arrow files that are mapped as they are.
func readsRepeatedly(found *discover.Found, kind *format.Format, use purpose) bool {
	if found.Shards != nil {
		return true
	}
	if kind == nil || kind.Folder {
		return false
	}
	return kind.Refs || use == forIndex // a new index reads them once more for their checksums
}
