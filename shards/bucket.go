package shards

import (
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// useBucketCopies prepares the context to read files from copies, if a bucket mount would otherwise fetch them many times.
// That is so for files that a table maps, and for those of a new index, which reads them once more for their checksums.
func (o *Options) useBucketCopies(path string, found *discover.Found, use purpose) (release func()) {
	listed, kind, first := found.Files, found.Format, ""
	if x := found.Index; x != nil && x.Listed() > 0 {
		listed = []source.File{x.File}
		kind = all.Named(x.Format)
		first = x.Located.Dir() + x.Files.Names[0]
	} else if len(listed) > 0 {
		first = listed[0].Name
	}
	rereads := found.Shards != nil || kind != nil && !kind.Folder && (kind.Refs || use == forIndex)
	if !rereads || !source.MountOf(o.Context, first).Copy {
		return func() {}
	}
	if use == forStream {
		o.Context = cache.WithExistingCopies(o.Context, redact.Path(path), listed, o.decoding())
		return func() {}
	}
	var bytes int64
	for _, size := range filesOf(found) {
		bytes += size
	}
	o.Context, release = cache.WithCopies(o.Context, redact.Path(path), listed, bytes, o.decoding())
	return release
}
