package cache

import (
	"context"
	"os"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A bucket mount fetches many megabytes for each place that is read. If the cache has room for the whole data set, three
// things keep each file from being fetched many times. Small row groups or slices of a file are decoded together (joinsParts).
// On kinds with disk.Mount.Copy, token files are decoded instead of mapped (openInPlace), and Arrow and tar files are
// mapped from copies (WithCopies). None of them changes the rows or the shards, so positions hold on any mount.

// bucketChunk is the most bytes of a file's parts that are decoded together. The mount runs ahead at the end of each chunk.
const bucketChunk = 4 * source.BucketAhead

// hasRoom reports whether some bytes fit into the cache, with a margin for estimates and for other data.
func hasRoom(account *cachedir.Account, bytes int64) bool {
	bytes += bytes / 64
	return bytes <= account.Budget(bytes).Bytes
}

// joinsParts reports whether chunks should have several parts of a file. bytes is the size of all decoded rows.
func (d *dataset) joinsParts(parts int, bytes int64) bool {
	if d.meta.Groups.All || parts <= d.meta.Groups.Len(d.len()) || d.opts.survey != nil || !source.MountOf(d.ctx, d.nameOf(0)).Bucket {
		return false
	}
	account, err := cachedir.OpenAccount(d.dir, d.opts.Size)
	if err != nil {
		return false
	}
	defer account.Close()
	return hasRoom(account, bytes)
}

// joinedInFile is joinedBefore if joinsParts is true.
func (s *scan) joinedInFile(first int) int {
	end, bytes := first+1, s.parts[first].Bytes
	for ; end < len(s.parts) && s.parts[end].at.Group == s.parts[first].at.Group && bytes+s.parts[end].Bytes <= bucketChunk; end++ {
		bytes += s.parts[end].Bytes
	}
	if end == first+1 {
		return s.joinedBefore(first)
	}
	return end - first
}

// WithExistingCopies is WithCopies for a reader that needs each byte once, and so makes no copies itself.
func WithExistingCopies(ctx context.Context, path string, listed []source.File, opts Options) context.Context {
	if k := downloadsOf(path, listed, opts); k != nil {
		return source.WithCopies(ctx, k.open)
	}
	return ctx
}

// WithCopies returns a context in which each file is copied to the cache when it is first read, if all bytes fit.
// The listed files, or the index, name the entry. The copies aren't evicted until release is called.
func WithCopies(ctx context.Context, path string, listed []source.File, bytes int64, opts Options) (_ context.Context, release func()) {
	k := downloadsOf(path, listed, opts)
	if k == nil {
		return ctx, func() {}
	}
	account, err := k.account()
	if err != nil {
		return ctx, func() {}
	}
	if !hasRoom(account, account.KeepWhole(bytes)) {
		account.Close()
		return ctx, func() {}
	}
	cachedir.Touch(k.dir)
	turns := semaphore.NewWeighted(source.CopiedAtOnce)
	return source.WithCopies(ctx, func(reader context.Context, f source.File) *os.File {
		if file := k.open(reader, f); file != nil {
			return file
		}
		copying, cancel := context.WithCancel(ctx) // the reader's context would lead back to this function
		defer cancel()
		defer context.AfterFunc(reader, cancel)()
		if turns.Acquire(copying, 1) != nil {
			return nil
		}
		defer turns.Release(1)
		copying, end := progress.StartTask(copying, f.Size)
		defer end()
		_ = k.keep(copying, f) // reading in place reports it
		return k.open(reader, f)
	}), account.Close
}
