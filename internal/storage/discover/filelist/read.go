package filelist

import (
	"context"
	"io"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ReadSmall returns the content of f, up to manifest.MaxSize bytes. A remote file is cached for offline use.
func ReadSmall(ctx context.Context, f source.File) ([]byte, error) {
	key := f
	key.Name += "#whole" // the plain name is the cache key for the file's first bytes
	return source.Head(ctx, key, func() ([]byte, error) { return ReadUpTo(ctx, f, manifest.MaxSize) })
}

// ReadUpTo reads at most limit bytes from the start of f.
func ReadUpTo(ctx context.Context, f source.File, limit int64) ([]byte, error) {
	r, err := (&format.File{File: f}).OpenSequential(ctx) // it may be stored with Content-Encoding: gzip
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}
