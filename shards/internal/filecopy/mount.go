package filecopy

import (
	"context"
	"os"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// CopyOnDemand returns a function that opens the cached copy of a mounted file, creating the copy if necessary. It
// returns nil if totalBytes, the size of all files, does not fit in the cache. The copies are protected from eviction
// until Close. The originals are read with ctx, which must not itself redirect reads to copies.
func (e *Entry) OnDemand(ctx context.Context, bytes int64) source.Stored {
	account, err := e.account()
	if err != nil {
		return nil
	}
	if !account.HasRoomFor(account.KeepWhole(bytes)) {
		account.Close()
		return nil
	}
	cachedir.Touch(e.dir)
	turns := semaphore.NewWeighted(source.CopiedAtOnce)
	return func(reader context.Context, f source.File) *os.File {
		if file := e.Open(reader, f); file != nil {
			return file
		}
		copying, cancel := context.WithCancel(ctx) // using the reader's context would call this function recursively
		defer cancel()
		defer context.AfterFunc(reader, cancel)()
		if turns.Acquire(copying, 1) != nil {
			return nil
		}
		defer turns.Release(1)
		copying, end := progress.StartTask(copying, f.Size)
		defer end()
		_ = e.Fetch(copying, f) // reading the original reports the error
		return e.Open(reader, f)
	}
}
